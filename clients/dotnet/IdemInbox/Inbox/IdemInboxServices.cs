using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.DependencyInjection.Extensions;
using Microsoft.Extensions.Hosting;
using Microsoft.Extensions.Logging;
using Microsoft.Extensions.Options;
using Npgsql;

namespace IdemInbox;

/// <summary>Settings shared by all IdemInbox packages.</summary>
public sealed class IdemInboxOptions
{
    /// <inheritdoc cref="Claim.Schema"/>
    public string? Schema { get; set; }

    /// <summary>
    /// Precedes the queue's name in the consumer names of MassTransit and Wolverine. Set it when services that
    /// share a database read queues or topics of the same name.
    /// </summary>
    public string? ConsumerPrefix { get; set; }

    /// <summary>
    /// The consumer names of MassTransit's endpoints and Wolverine's listeners, by their whole addresses without a query.
    /// <see cref="ConsumerPrefix"/> precedes these names too. Any other listener is named after the last segment of its
    /// address, and is refused if it has none, as with sqs://billing, or if another has that name. Before you rename a
    /// listener, copy its records to the new name with idem_import(), or it processes redelivered messages again.
    /// </summary>
    public IDictionary<Uri, string> ConsumerNames { get; } = new Dictionary<Uri, string>();

    /// <summary>
    /// Lets a handler of MassTransit or Wolverine write through a second instance of its DbContext, and leave
    /// unsaved changes in other contexts. A retry repeats such a write, and such changes are lost.
    /// </summary>
    public bool AllowUnsavedChanges { get; set; }

    /// <summary>
    /// Lets MassTransit or Wolverine keep a saga where it cannot commit with the claim, such as in Marten, in another DbContext,
    /// in another database or in memory. A failure between the two commits can repeat a step or lose a new saga.
    /// </summary>
    public bool AllowSeparateSagaStorage { get; set; }

    /// <summary>How long the maintenance service sleeps when nothing is due. The default is 10 seconds.</summary>
    public TimeSpan MaintenanceInterval { get; set; } = TimeSpan.FromSeconds(10);

    /// <summary>How long a sweeper sleeps between sweeps. The default is 10 seconds.</summary>
    public TimeSpan SweepInterval { get; set; } = TimeSpan.FromSeconds(10);

    /// <summary>How long a sweeper leaves an unsent message to its handler. The default is 1 minute.</summary>
    public TimeSpan SweepAfter { get; set; } = TimeSpan.FromMinutes(1);

    /// <summary>How long to wait for a broker's confirmation. The default is 30 seconds.</summary>
    public TimeSpan PublishTimeout { get; set; } = Publishing.DefaultTimeout;
}

/// <summary>Registers the inbox's services, which use the container's NpgsqlDataSource.</summary>
public static class IdemInboxServices
{
    /// <summary>Registers the options and <see cref="IdemInboxClient"/>.</summary>
    public static IServiceCollection AddIdemInbox(this IServiceCollection services, Action<IdemInboxOptions>? configure = null)
    {
        services.AddOptions<IdemInboxOptions>()
            .Configure(options => configure?.Invoke(options))
            .Validate(options => options.Schema != "", "Schema must not be empty; null uses the search path.")
            .Validate(options => options.ConsumerNames.Keys.All(address => address is { IsAbsoluteUri: true, Query: "" }),
                "Each key of ConsumerNames must be a listener's whole address, without a query.")
            .Validate(options => !options.ConsumerNames.Values.Any(string.IsNullOrEmpty), "ConsumerNames must not contain an empty name.")
            .Validate(options => options.MaintenanceInterval > TimeSpan.Zero, "MaintenanceInterval must be positive.")
            .Validate(options => options.SweepInterval > TimeSpan.Zero, "SweepInterval must be positive.")
            .Validate(options => options.SweepAfter >= TimeSpan.Zero, "SweepAfter must not be negative.")
            .Validate(options => options.PublishTimeout.TotalDays is > 0 and <= 1, "PublishTimeout must be positive, and at most one day.")
            .ValidateOnStart();
        services.TryAddSingleton(new ScopedContexts(services));
        // A factory, so that an EF Core application without a data source passes ValidateOnBuild.
        services.TryAddSingleton(provider => new IdemInboxClient(
            provider.GetRequiredService<NpgsqlDataSource>(), provider.GetRequiredService<IOptions<IdemInboxOptions>>()));
        return services;
    }

    /// <summary>
    /// Calls idem_maintain() in the background, on the container's NpgsqlDataSource and on the inbox of each
    /// registered runner and relay that is neither scoped nor registered for any key. Any number of processes may do so.
    /// </summary>
    public static IServiceCollection AddIdemInboxMaintenance(this IServiceCollection services) =>
        services.AddIdemInbox().AddHostedService(provider => MaintenanceService.Create(services, provider));

    /// <summary>
    /// Publishes in the background what no redelivery has, such as the messages of a handler whose own message
    /// ended in an error queue. Call it once per consumer.
    /// </summary>
    /// <param name="services">The application's services.</param>
    /// <param name="consumer">The consumer's whole name, with any ConsumerPrefix.</param>
    /// <param name="publisher">Returns the callback that publishes a message.</param>
    public static IServiceCollection AddIdemInboxSweeper(
        this IServiceCollection services, string consumer, Func<IServiceProvider, UnsentMessagePublisher> publisher) =>
        // AddHostedService() would keep only the first sweeper.
        services.AddIdemInbox().AddSingleton<IHostedService>(
            provider => ActivatorUtilities.CreateInstance<SweeperService>(provider, consumer, publisher(provider)));

    /// <summary>
    /// Registers an <see cref="InboxConsumer"/> with its name as the service key, and a hosted service that retries its
    /// dead letters and, if it has a publisher, sweeps its unsent messages.
    /// </summary>
    /// <param name="services">The application's services.</param>
    /// <param name="name">The consumer's whole name.</param>
    /// <param name="handler">Does the work of new messages and of retries.</param>
    /// <param name="configure">Schema, SweepAfter and PublishTimeout start as in <see cref="IdemInboxOptions"/>.</param>
    public static IServiceCollection AddIdemInboxConsumer(
        this IServiceCollection services, string name, InboxHandler handler,
        Action<IServiceProvider, InboxConsumerOptions>? configure = null)
    {
        var database = DataSourceDriver.From(handler);
        return services.AddConsumer(name, (provider, _) => database(provider), configure);
    }

    /// <summary>Adds <see cref="InboxHealthCheck"/>.</summary>
    public static IHealthChecksBuilder AddIdemInbox(this IHealthChecksBuilder checks, string name = "idem_inbox") =>
        checks.AddCheck<InboxHealthCheck>(name);

    internal static IServiceCollection AddConsumer(
        this IServiceCollection services, string name, Func<IServiceProvider, InboxConsumerOptions, IDriver> database,
        Action<IServiceProvider, InboxConsumerOptions>? configure)
    {
        services.RefuseSecondHandler(name);
        return services.AddIdemInbox()
            .AddKeyedSingleton(name, (provider, _) =>
            {
                var shared = provider.GetRequiredService<IOptions<IdemInboxOptions>>().Value;
                var options = new InboxConsumerOptions { Schema = shared.Schema, SweepAfter = shared.SweepAfter, PublishTimeout = shared.PublishTimeout };
                configure?.Invoke(provider, options);
                return new InboxConsumer(database(provider, options), name, provider.GetRequiredService<ILogger<InboxConsumer>>(), options);
            })
            .AddSingleton<IHostedService>(provider => new ConsumerService(provider.GetRequiredKeyedService<InboxConsumer>(name)));
    }

    // A second handler would get the dead letters of the first.
    internal static void RefuseSecondHandler(this IServiceCollection services, string name)
    {
        var types = services.Where(service => service.ServiceKey as string == name)
            .Select(service => service.ServiceType);
        if (types.Intersect([typeof(InboxConsumer), typeof(InboxRunner), typeof(InboxRelay)]).Any())
            throw new InvalidOperationException(
                $"Consumer '{name}' is already registered. Each handler needs a name of its own.");
    }

    private sealed class ConsumerService(InboxConsumer consumer) : BackgroundService
    {
        protected override Task ExecuteAsync(CancellationToken stoppingToken) => consumer.RunAsync(stoppingToken);
    }
}

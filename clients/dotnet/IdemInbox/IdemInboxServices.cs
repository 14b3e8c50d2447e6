using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.DependencyInjection.Extensions;
using Microsoft.Extensions.Hosting;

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

    /// <summary>How long the maintenance service sleeps when nothing is due. The default is 10 seconds.</summary>
    public TimeSpan MaintenanceInterval { get; set; } = TimeSpan.FromSeconds(10);

    /// <summary>How long a sweeper sleeps between sweeps. The default is 10 seconds.</summary>
    public TimeSpan SweepInterval { get; set; } = TimeSpan.FromSeconds(10);

    /// <summary>How long a sweeper leaves an unsent message to its handler. The default is 1 minute.</summary>
    public TimeSpan SweepAfter { get; set; } = TimeSpan.FromMinutes(1);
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
            .Validate(options => options.MaintenanceInterval > TimeSpan.Zero, "MaintenanceInterval must be positive.")
            .Validate(options => options.SweepInterval > TimeSpan.Zero, "SweepInterval must be positive.")
            .Validate(options => options.SweepAfter >= TimeSpan.Zero, "SweepAfter must not be negative.")
            .ValidateOnStart();
        // A factory, so that an EF Core application without a data source passes ValidateOnBuild.
        services.TryAddSingleton(provider => ActivatorUtilities.CreateInstance<IdemInboxClient>(provider));
        return services;
    }

    /// <summary>Calls idem_maintain() in the background. Any number of processes may do so.</summary>
    public static IServiceCollection AddIdemInboxMaintenance(this IServiceCollection services) =>
        services.AddIdemInbox().AddHostedService<MaintenanceService>();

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

    /// <summary>Adds <see cref="InboxHealthCheck"/>.</summary>
    public static IHealthChecksBuilder AddIdemInbox(this IHealthChecksBuilder checks, string name = "idem_inbox") =>
        checks.AddCheck<InboxHealthCheck>(name);
}

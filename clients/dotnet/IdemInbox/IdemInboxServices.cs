using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.DependencyInjection.Extensions;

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
            .ValidateOnStart();
        // A factory, so that an EF Core application without a data source passes ValidateOnBuild.
        services.TryAddSingleton(provider => ActivatorUtilities.CreateInstance<IdemInboxClient>(provider));
        return services;
    }

    /// <summary>Calls idem_maintain() in the background. Any number of processes may do so.</summary>
    public static IServiceCollection AddIdemInboxMaintenance(this IServiceCollection services) =>
        services.AddIdemInbox().AddHostedService<MaintenanceService>();

    /// <summary>Adds <see cref="InboxHealthCheck"/>.</summary>
    public static IHealthChecksBuilder AddIdemInbox(this IHealthChecksBuilder checks, string name = "idem_inbox") =>
        checks.AddCheck<InboxHealthCheck>(name);
}

using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Hosting;
using Microsoft.Extensions.Logging;
using Microsoft.Extensions.Options;

namespace IdemInbox;

/// <summary>A registered relay, to which a broker's package can attach a publisher.</summary>
/// <param name="Services">The application's services.</param>
/// <param name="Name">The sender's name, which is the relay's service key.</param>
public sealed record InboxRelayBuilder(IServiceCollection Services, string Name);

/// <summary>Registers relays that use the container's NpgsqlDataSource.</summary>
public static class InboxRelayServices
{
    /// <summary>
    /// Registers an <see cref="InboxRelay"/> with its name as the service key. It starts and stops
    /// with the host, whose start does not wait for the database.
    /// </summary>
    /// <param name="services">The application's services.</param>
    /// <param name="name">The sender's name, as the application passes it to SendAsync().</param>
    /// <param name="configure">Schema and PublishTimeout start as in <see cref="IdemInboxOptions"/>.</param>
    public static InboxRelayBuilder AddIdemInboxRelay(
        this IServiceCollection services, string name,
        Action<IServiceProvider, InboxRelayOptions>? configure = null) =>
        services.AddRelay(name, DataSourceDriver.From(InboxRelay.NoHandler), configure);

    internal static InboxRelayBuilder AddRelay(
        this IServiceCollection services, string name, Func<IServiceProvider, IDriver> database,
        Action<IServiceProvider, InboxRelayOptions>? configure)
    {
        ArgumentException.ThrowIfNullOrEmpty(name);
        services.RefuseSecondHandler(name);
        services.AddIdemInbox().AddKeyedSingleton(name, (provider, _) =>
        {
            var shared = provider.GetRequiredService<IOptions<IdemInboxOptions>>().Value;
            var options = new InboxRelayOptions
            {
                Schema = shared.Schema,
                PublishTimeout = shared.PublishTimeout,
            };
            configure?.Invoke(provider, options);
            options.Publisher ??= provider.GetKeyedService<UnsentMessagePublisher>(name);
            options.Effects = provider.EffectsOf(name, options.Effects);
            var logger = provider.GetRequiredService<ILogger<InboxRelay>>();
            return new InboxRelay(database(provider), name, logger, options);
        });
        services.AddSingleton<IHostedService>(
            provider => new RelayService(provider.GetRequiredKeyedService<InboxRelay>(name)));
        return new(services, name);
    }

    private sealed class RelayService(InboxRelay relay) : IHostedService
    {
        public Task StartAsync(CancellationToken cancellationToken)
        {
            if (relay.IsPolling)
                relay.StartInBackground();
            return Task.CompletedTask;
        }

        public Task StopAsync(CancellationToken cancellationToken) => relay.StopAsync(cancellationToken);
    }
}

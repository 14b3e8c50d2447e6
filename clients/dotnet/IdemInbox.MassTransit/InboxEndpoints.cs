using MassTransit;
using MassTransit.Configuration;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Logging;
using Microsoft.Extensions.Logging.Abstractions;
using Microsoft.Extensions.Options;

namespace IdemInbox;

// Checks the consumer name of each endpoint that has the inbox, and sweeps that consumer's messages while the endpoint runs.
internal sealed class InboxEndpoints(IServiceProvider services, IDriver database) : IEndpointConfigurationObserver
{
    private IdemInboxOptions Options => services.GetService<IOptions<IdemInboxOptions>>()?.Value ?? new();

    public void EndpointConfigured<T>(T configurator) where T : IReceiveEndpointConfigurator
    {
        configurator.AddEndpointSpecification(new NameCheck(configurator, BusConsumers.Of(Options)));
        configurator.ConnectReceiveEndpointObserver(new Sweeper(this));
    }

    private async Task SweepUntilCancelledAsync(ReceiveEndpointReady endpoint, CancellationToken stopping)
    {
        var (options, sender) = (Options, endpoint.ReceiveEndpoint);
        var consumer = BusConsumers.Of(options).NameOf(endpoint.InputAddress);
        var sweep = new InboxConsumerOptions
        {
            Schema = options.Schema,
            SweepAfter = options.SweepAfter,
            PublishTimeout = options.PublishTimeout,
            Publisher = (message, cancellation) => MassTransitInbox.SendUnsentAsync(sender, sender, message, cancellation),
        };
        var log = new ConsumerLog(services.GetService<ILogger<SweeperService>>() ?? NullLogger<SweeperService>.Instance, consumer);
        await Task.Delay(options.SweepInterval, stopping);
        await log.RepeatSweepAsync(() => OwnLoopWork.SweepAsync(database, consumer, sweep, stopping), options.SweepInterval, stopping);
    }

    // The address is read only when the bus is built, because the host may be configured after the endpoint.
    private sealed class NameCheck(IReceiveEndpointConfigurator endpoint, BusConsumers consumers) : IReceiveEndpointSpecification
    {
        public IEnumerable<ValidationResult> Validate() => [];

        public void Configure(IReceiveEndpointBuilder builder) => consumers.Admit(endpoint.InputAddress);
    }

    // An endpoint is ready again after each reconnection.
    private sealed class Sweeper(InboxEndpoints endpoints) : IReceiveEndpointObserver
    {
        private Func<Task>? stop;

        public async Task Ready(ReceiveEndpointReady ready)
        {
            var stopping = new CancellationTokenSource();
            var sweeping = endpoints.SweepUntilCancelledAsync(ready, stopping.Token);
            await ReplaceAsync(async () =>
            {
                await stopping.CancelAsync();
                await sweeping.ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
            });
        }

        Task IReceiveEndpointObserver.Stopping(ReceiveEndpointStopping stopping) => ReplaceAsync(null);

        public Task Completed(ReceiveEndpointCompleted completed) => ReplaceAsync(null);

        public Task Faulted(ReceiveEndpointFaulted faulted) => Task.CompletedTask;

        private Task ReplaceAsync(Func<Task>? next) => Interlocked.Exchange(ref stop, next)?.Invoke() ?? Task.CompletedTask;
    }
}

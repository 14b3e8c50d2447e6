using Microsoft.Extensions.Hosting;
using Microsoft.Extensions.Logging;
using RabbitMQ.Client;

namespace IdemInbox;

// Keeps a runner subscribed to a queue until the host stops.
internal sealed partial class RabbitService(
    InboxRunner runner, ConnectionFactory broker, string queue, RabbitPublisher publisher,
    IHostApplicationLifetime lifetime, ILogger log) : BackgroundService
{
    private static readonly TimeSpan ReconnectDelay = TimeSpan.FromSeconds(1);

    protected override async Task ExecuteAsync(CancellationToken stoppingToken)
    {
        // The host stops its services one by one, but all runners' grace periods should overlap.
        using var stopping = CancellationTokenSource.CreateLinkedTokenSource(
            stoppingToken, lifetime.ApplicationStopping);
        while (!stopping.IsCancellationRequested)
        {
            try
            {
                await ConsumeAsync(stopping.Token);
            }
            catch (Exception error)
            {
                if (!stopping.IsCancellationRequested)
                    runner.ReportSourceError(error);
            }
            await Task.Delay(ReconnectDelay, stopping.Token)
                .ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        }
        await runner.StopAsync(CancellationToken.None);
        await publisher.DisposeAsync();
    }

    // Returns at shutdown, and throws why the subscription has ended otherwise.
    private async Task ConsumeAsync(CancellationToken stopping)
    {
        // Each subscription may cost the prefetched messages one of a quorum queue's 20 deliveries.
        await runner.WaitUntilReadyAsync(stopping);
        var connection = await broker.CreateConnectionAsync(stopping);
        try
        {
            var channel = await connection.CreateChannelAsync(cancellationToken: stopping);
            using var subscription = new RabbitSubscription(runner, channel);
            // Twice the slots, so that a slot that becomes free need not wait for the broker.
            await channel.BasicQosAsync(0, (ushort)(2 * runner.Slots), global: false, stopping);
            var tag =
                await channel.BasicConsumeAsync(queue, autoAck: false, subscription, stopping);
            LogSubscribed(log, runner.Name, queue);
            if (await subscription.Lost.EndsWithinAsync(Timeout.InfiniteTimeSpan, stopping))
                throw await subscription.Lost;

            var stopped = runner.StopAsync(CancellationToken.None);
            await channel.BasicCancelAsync(tag, noWait: true, CancellationToken.None);
            await stopped;
            await subscription.WhenSettledAsync()
                .EndsWithinAsync(ReconnectDelay, CancellationToken.None);
            // Closing the channel first makes the broker apply the acknowledgements.
            await channel.CloseAsync(CancellationToken.None)
                .EndsWithinAsync(ReconnectDelay, CancellationToken.None);
        }
        finally
        {
            await connection.DiscardAsync();
        }
    }

    [LoggerMessage(LogLevel.Information, "Consumer '{Consumer}' has subscribed to queue '{Queue}'")]
    private static partial void LogSubscribed(ILogger log, string consumer, string queue);
}

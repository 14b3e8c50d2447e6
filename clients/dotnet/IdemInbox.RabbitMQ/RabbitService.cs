using Microsoft.Extensions.Hosting;
using Microsoft.Extensions.Logging;
using RabbitMQ.Client;
using RabbitMQ.Client.Events;
using RabbitMQ.Client.Exceptions;

namespace IdemInbox;

internal sealed record RabbitQueue(string Name, TimeSpan? Reread)
{
    // The argument that says where to begin in a stream, and a header of all its deliveries.
    public const string StreamOffset = "x-stream-offset";

    public Dictionary<string, object?>? Arguments =>
        Reread is { } age ? new() { [StreamOffset] = $"{Math.Ceiling(age.TotalSeconds)}s" } : null;
}

internal sealed class StreamRefusedException(string queue) : InvalidOperationException(
    $"The queue '{queue}' is a stream, which skips what is published while the consumer is away. " +
    "Set the option Reread, or call FromRabbitMQStream().");

// Keeps a runner subscribed to a queue until the host stops.
internal sealed partial class RabbitService(
    InboxRunner runner, ConnectionFactory broker, RabbitQueue queue, RabbitPublisher publisher,
    IHostApplicationLifetime lifetime, ILogger log) : BackgroundService
{
    private static readonly TimeSpan ReconnectDelay = TimeSpan.FromSeconds(1);

    private readonly string source = $"queue '{queue.Name}'";

    // The client drops the connection at a message that it cannot decode, such as one with a
    // decimal of 29 places. Each time, that costs all prefetched messages a delivery, until a quorum
    // queue drops them together. So the next ones are fetched one by one.
    private bool fetchesSingly;

    public override Task StartAsync(CancellationToken cancellationToken)
    {
        runner.ReportSourceWaiting(source);
        return base.StartAsync(cancellationToken);
    }

    protected override async Task ExecuteAsync(CancellationToken stoppingToken)
    {
        // The host stops its services one by one, but all runners' grace periods should overlap.
        using var stopping = CancellationTokenSource.CreateLinkedTokenSource(
            stoppingToken, lifetime.ApplicationStopping);
        publisher.Watch(runner.ReportSourceReady, runner.ReportSourceError);
        while (!stopping.IsCancellationRequested)
        {
            try
            {
                await ConsumeAsync(stopping.Token);
            }
            catch (StreamRefusedException)
            {
                Environment.ExitCode = 1;   // the host stops, but would report success
                await StopRunnerAsync();
                throw;
            }
            catch (Exception error)
            {
                // A runner that has stopped, or whose start has failed, reports that itself.
                if (!stopping.IsCancellationRequested && runner.Status.State != RunnerState.Stopped)
                    runner.ReportSourceError(error, source);
            }
            await Task.Delay(ReconnectDelay, stopping.Token)
                .ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        }
        await StopRunnerAsync();
    }

    private async Task StopRunnerAsync()
    {
        await runner.StopAsync(CancellationToken.None);
        await publisher.DisposeAsync();
    }

    // Returns at shutdown or after fetching singly, and otherwise throws why it has ended.
    private async Task ConsumeAsync(CancellationToken stopping)
    {
        // Each subscription may cost the prefetched messages one of a quorum queue's 20 deliveries.
        await runner.WaitUntilReadyAsync(stopping);
        var connection = await broker.ConnectAsync(stopping);
        try
        {
            var channel = await connection.CreateChannelAsync(cancellationToken: stopping);
            // Twice the slots, so that a slot that becomes free need not wait for the broker.
            var prefetch = (ushort)Math.Min(2L * runner.Slots, ushort.MaxValue);
            using var subscription = new RabbitSubscription(
                runner, channel, queue, limit: fetchesSingly ? prefetch : null, () => IsStreamAsync(connection, stopping));
            await channel.BasicQosAsync(0, fetchesSingly ? (ushort)1 : prefetch, global: false, stopping);
            await channel.BasicConsumeAsync(
                queue.Name, autoAck: false, consumerTag: "", queue.Arguments, subscription, stopping);
            LogSubscribed(log, runner.Name, queue.Name);
            runner.ReportSourceReady(source);

            // It stays subscribed to the end, so that no standby is activated while a handler runs.
            if (!await subscription.Lost.EndsWithinAsync(Timeout.InfiniteTimeSpan, stopping))
                await runner.StopAsync(CancellationToken.None);
            else if (await subscription.Lost is { } reason)
                throw reason;
            await subscription.WhenSettledAsync()
                .EndsWithinAsync(ReconnectDelay, CancellationToken.None);
            // Closing the channel first makes the broker apply the acknowledgements.
            await channel.CloseAsync(CancellationToken.None)
                .EndsWithinAsync(ReconnectDelay, CancellationToken.None);
        }
        catch (Exception) when (IsDecodingError(connection.CloseReason))
        {
            throw new IOException(
                $"RabbitMQ.Client cannot decode a message in {source}. Remove that message, " +
                $"or give the queue a delivery limit. {connection.CloseReason!.ReplyText}");
        }
        finally
        {
            fetchesSingly = IsDecodingError(connection.CloseReason);
            await connection.DiscardAsync();
        }
    }

    private static bool IsDecodingError(ShutdownEventArgs? reason) => reason is
    {
        Initiator: ShutdownInitiator.Library,
        ReplyCode: Constants.SyntaxError or Constants.FrameError,
    };

    // Only a stream accepts an offset.
    private async Task<bool> IsStreamAsync(IConnection connection, CancellationToken stopping)
    {
        await using var spare = await connection.CreateChannelAsync(cancellationToken: stopping);
        await spare.BasicQosAsync(0, 1, global: false, stopping);
        try
        {
            await spare.BasicConsumeAsync(queue.Name, autoAck: false, consumerTag: "",
                new Dictionary<string, object?> { [RabbitQueue.StreamOffset] = "next" }, new AsyncDefaultBasicConsumer(spare), stopping);
            return true;
        }
        catch (OperationInterruptedException error) when (error.ShutdownReason?.ReplyCode == Constants.PreconditionFailed)
        {
            return false;
        }
    }

    [LoggerMessage(LogLevel.Information, "Consumer '{Consumer}' has subscribed to queue '{Queue}'")]
    private static partial void LogSubscribed(ILogger log, string consumer, string queue);
}

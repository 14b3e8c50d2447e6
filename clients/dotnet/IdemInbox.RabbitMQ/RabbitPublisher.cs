using RabbitMQ.Client;
using RabbitMQ.Client.Exceptions;

namespace IdemInbox;

// Publishes with confirmations. It has a connection of its own, because a broker that is short of
// memory stops reading from publishers, which would also hold up acknowledgements.
internal sealed class RabbitPublisher(ConnectionFactory broker, string exchange, bool mandatory)
    : IBrokerPublisher, IAsyncDisposable
{
    public const string Source = "RabbitMQ publisher";

    // What a frame has besides the properties, and the header with which the client numbers it.
    private const int HeaderFrameOverhead = 20 + 29;

    private static readonly TimeSpan WatchInterval = TimeSpan.FromSeconds(1);

    private readonly SemaphoreSlim connecting = new(1);
    private readonly TaskCompletionSource needed = new(TaskCreationOptions.RunContinuationsAsynchronously);
    private readonly CancellationTokenSource closing = new();
    private volatile BlockableConnection? current;
    private volatile Task watching = Task.CompletedTask;
    private volatile Action<Exception, string>? reportLoss;

    // False until the first attempt to connect has ended.
    private volatile bool needsConnection;

    public int Concurrency => 100;

    // Only the watch would end an outage. Without it, as in a host that is not started, each message tries.
    public bool IsConnected => watching.IsCompleted || (current?.CanPublish ?? !needsConnection);

    // Otherwise the first message does, since many consumers never send.
    public void ConnectEarly()
    {
        needsConnection = true;
        needed.TrySetResult();
    }

    // Keeps the status true while nothing is sent.
    public void Watch(Action<string> reportReady, Action<Exception, string> reportError)
    {
        reportLoss = reportError;
        watching = WatchAsync(reportReady, reportError);
    }

    public async Task<bool> PublishAsync(UnsentMessage message, CancellationToken cancellation)
    {
        var properties = RabbitProperties.Outgoing(message);
        needed.TrySetResult();
        for (var singly = false; ; singly = true)
        {
            var connection = await RequireConnectionAsync(cancellation);
            try
            {
                return await SendAsync(connection, message, properties, singly, cancellation);
            }
            catch (Exception) when (connection.EndedAtRefusal && !closing.IsCancellationRequested)
            {
                cancellation.ThrowIfCancellationRequested();
            }
        }
    }

    public async ValueTask DisposeAsync()
    {
        await closing.CancelAsync();
        await watching.EndsWithinAsync(WatchInterval);
        if (current != null)
            await current.DisposeAsync();
    }

    private async Task<bool> SendAsync(
        BlockableConnection connection, UnsentMessage message, BasicProperties properties, bool singly,
        CancellationToken cancellation)
    {
        var size = HeaderFrameOverhead + ((IAmqpWriteable)properties).GetRequiredBufferSize();
        if (connection.Client.FrameMax is > 0 and var most && size > most)
            throw new InvalidMessageException("The headers do not fit into an AMQP frame.");

        using var waiting =
            CancellationTokenSource.CreateLinkedTokenSource(cancellation, connection.Stalled);
        try
        {
            // The client may be stuck in a write, or in cleaning up, whatever its token says.
            await connection.Channels
                .PublishAsync(message.Properties.Exchange ?? exchange, message, properties, singly, waiting.Token)
                .WaitAsync(waiting.Token);
            return true;
        }
        catch (PublishException refusal) when (refusal.IsReturn)
        {
            if (!mandatory)
                return false;
            throw new IOException($"RabbitMQ has no queue for a message to '{message.Destination}'; " +
                "bind one, or turn the option Mandatory off to drop such messages.");
        }
        catch (OperationCanceledException) when (
            waiting.IsCancellationRequested && !cancellation.IsCancellationRequested)
        {
            throw connection.BlockError();
        }
        catch (OperationInterruptedException refusal) when (
            refusal.ShutdownReason?.ReplyCode == Constants.PreconditionFailed)
        {
            throw new InvalidMessageException(refusal.ShutdownReason.ReplyText, refusal);
        }
        catch (OperationInterruptedException refusal) when (
            refusal.ShutdownReason?.ReplyCode is Constants.NotFound or Constants.AccessRefused)
        {
            // The client quotes the broker's reply, which idem_causes would mask.
            throw new IOException($"RabbitMQ has refused a message: {refusal.ShutdownReason.ReplyText}", refusal);
        }
    }

    private async Task<BlockableConnection> RequireConnectionAsync(CancellationToken cancellation)
    {
        if (current is { CanPublish: true } usable)
            return usable;
        await connecting.WaitAsync(cancellation);
        try
        {
            if (current is { Client.IsOpen: false })
            {
                // A silent broker would leave the next attempt unanswered for long.
                if (!closing.IsCancellationRequested && !current.EndedAtRefusal)
                    reportLoss?.Invoke(
                        new IOException($"RabbitMQ's connection is lost: {current.Client.CloseReason?.ReplyText}"), Source);
                await current.DisposeAsync();
                current = null;
            }
            current ??= new(await broker.ConnectAsync(cancellation));
            return current.Stalled.IsCancellationRequested ? throw current.BlockError() : current;
        }
        finally
        {
            needsConnection = true;
            connecting.Release();
        }
    }

    private async Task WatchAsync(Action<string> reportReady, Action<Exception, string> reportError)
    {
        await needed.Task.WaitAsync(closing.Token);
        while (true)
        {
            try
            {
                await RequireConnectionAsync(closing.Token);
                reportReady(Source);
            }
            catch (Exception error) when (!closing.IsCancellationRequested)
            {
                reportError(error, Source);
            }
            await Task.Delay(WatchInterval, closing.Token);
        }
    }
}

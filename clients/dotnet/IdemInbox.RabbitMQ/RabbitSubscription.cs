using System.Collections.Concurrent;
using System.Text;
using System.Text.Unicode;
using RabbitMQ.Client;
using RabbitMQ.Client.Events;

namespace IdemInbox;

// Gives the deliveries of one channel to a runner, and acknowledges them.
internal sealed class RabbitSubscription(InboxRunner runner, IChannel channel)
    : AsyncDefaultBasicConsumer(channel), IDisposable
{
    private readonly TaskCompletionSource<Exception> lost =
        new(TaskCreationOptions.RunContinuationsAsynchronously);

    private readonly CancellationTokenSource ended = new();
    private readonly ConcurrentDictionary<Task, bool> unsettled = [];

    // Why the subscription has ended.
    public Task<Exception> Lost => lost.Task;

    public Task WhenSettledAsync() => Task.WhenAll(unsettled.Keys);

    // The broker delivers the waiting messages again, so they are dropped here.
    public void Dispose() => ended.Cancel();

    // Returns at once, because the runner's slots limit the concurrency.
    public override Task HandleBasicDeliverAsync(
        string consumerTag, ulong deliveryTag, bool redelivered, string exchange, string routingKey,
        IReadOnlyBasicProperties properties, ReadOnlyMemory<byte> body,
        CancellationToken cancellationToken = default)
    {
        // The client replaces invalid bytes with U+FFFD, which would make different ids equal.
        var id = properties.MessageId is { } text && !text.Contains('\uFFFD') ? text : null;
        var message = new ConsumedMessage(id, body.ToArray(), Plain(properties.Headers))
        {
            Redelivered = redelivered,
        };
        var settling = SettleAsync(deliveryTag, message);
        unsettled[settling] = true;
        _ = settling.ContinueWith(task => unsettled.Remove(task, out _), TaskScheduler.Default);
        return Task.CompletedTask;
    }

    public override Task HandleBasicCancelAsync(
        string consumerTag, CancellationToken cancellationToken = default) =>
        Task.FromResult(lost.TrySetResult(new IOException("The broker cancelled the consumer.")));

    public override Task HandleChannelShutdownAsync(object channel, ShutdownEventArgs reason) =>
        Task.FromResult(
            lost.TrySetResult(new IOException($"The channel closed: {reason.ReplyText}")));

    // The client hands over text as bytes, which an operator could not read in a stored message.
    private static Dictionary<string, object?>? Plain(IDictionary<string, object?>? table) =>
        table?.ToDictionary(field => field.Key, field => PlainValue(field.Value));

    private static object? PlainValue(object? value) => value switch
    {
        byte[] bytes when Utf8.IsValid(bytes) => Encoding.UTF8.GetString(bytes),
        BinaryTableValue binary => binary.Bytes,
        AmqpTimestamp time => time.UnixTime,
        IDictionary<string, object?> table => Plain(table),
        IList<object?> items => items.Select(PlainValue).ToList(),
        _ => value,
    };

    private async Task SettleAsync(ulong tag, ConsumedMessage message)
    {
        try
        {
            try
            {
                await runner.HandleAsync(message, ended.Token);
                await Channel.BasicAckAsync(tag, multiple: false);
            }
            catch (UnstorableMessageException)
            {
                await Channel.BasicRejectAsync(tag, requeue: false);
            }
        }
        catch (RunnerStoppingException)
        {
            // The broker takes the message back when the channel closes.
        }
        catch (Exception error)
        {
            // Unacknowledged on an open channel, the message would take up the prefetch for good.
            lost.TrySetResult(error);
        }
    }
}

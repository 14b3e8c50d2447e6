using System.Collections.Concurrent;
using RabbitMQ.Client;
using RabbitMQ.Client.Events;

namespace IdemInbox;

// Gives the deliveries of one channel to a runner, up to a limit if any, and acknowledges them.
internal sealed class RabbitSubscription(
    InboxRunner runner, IChannel channel, RabbitQueue queue, ulong? limit, Func<Task<bool>> isStream)
    : AsyncDefaultBasicConsumer(channel), IDisposable
{
    private readonly TaskCompletionSource<Exception?> lost =
        new(TaskCreationOptions.RunContinuationsAsynchronously);

    private readonly CancellationTokenSource ended = new();
    private readonly ConcurrentDictionary<Task, bool> unsettled = [];
    private bool isKnownQueue;

    // Why the subscription has ended, or null if it has reached its limit.
    public Task<Exception?> Lost => lost.Task;

    public Task WhenSettledAsync() => Task.WhenAll(unsettled.Keys);

    // The broker delivers the waiting messages again, so they are dropped here.
    public void Dispose() => ended.Cancel();

    // Does not wait for the handler, because the runner's slots limit the concurrency.
    public override async Task HandleBasicDeliverAsync(
        string consumerTag, ulong deliveryTag, bool redelivered, string exchange, string routingKey,
        IReadOnlyBasicProperties properties, ReadOnlyMemory<byte> body,
        CancellationToken cancellationToken = default)
    {
        if (deliveryTag > limit)
            lost.TrySetResult(null);
        if (!Lost.IsCompleted && !isKnownQueue && queue.Reread == null && properties.Headers?.ContainsKey(RabbitQueue.StreamOffset) == true)
            await RefuseStreamAsync();
        if (Lost.IsCompleted)   // it would overtake a message that has to be delivered again
            return;
        var message = new ConsumedMessage(
            RabbitProperties.Text(properties.MessageId), body.ToArray(),
            RabbitProperties.Plain(properties.Headers))
        {
            Properties = RabbitProperties.Incoming(exchange, routingKey, properties),
            // A stream flags nothing, not even a message that has killed the last process.
            Redelivered = redelivered || queue.Reread != null,
        };
        var settling = SettleAsync(deliveryTag, message);
        unsettled[settling] = true;
        _ = settling.ContinueWith(task => unsettled.Remove(task, out _), TaskScheduler.Default);
    }

    public override Task HandleBasicCancelAsync(
        string consumerTag, CancellationToken cancellationToken = default) =>
        Task.FromResult(lost.TrySetResult(new IOException("The broker cancelled the consumer.")));

    public override Task HandleChannelShutdownAsync(object channel, ShutdownEventArgs reason) =>
        Task.FromResult(
            lost.TrySetResult(new IOException($"The channel closed: {reason.ReplyText}")));

    // A message that was copied from a stream into a queue keeps its header, so the broker has to be asked.
    private async Task RefuseStreamAsync()
    {
        try
        {
            isKnownQueue = !await isStream();
            if (!isKnownQueue)
                lost.TrySetResult(new StreamRefusedException(queue.Name));
        }
        catch (Exception error)
        {
            lost.TrySetResult(error);
        }
    }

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
                if (queue.Reread == null)
                    await Channel.BasicRejectAsync(tag, requeue: false);
                else    // a stream takes no rejections
                    await Channel.BasicAckAsync(tag, multiple: false);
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

using System.Text.Json.Nodes;
using MassTransit;
using Microsoft.EntityFrameworkCore;

namespace IdemInbox;

/// <summary>
/// Claims a message, runs the consumer, and commits the scope's DbContext with the claim. Throws
/// <see cref="InvalidDataException"/> for a message that no retry can help.
/// </summary>
public class IdemInboxFilter<T>(DbContext database) : IFilter<ConsumeContext<T>> where T : class
{
    /// <inheritdoc/>
    public async Task Send(ConsumeContext<T> context, IPipe<ConsumeContext<T>> next)
    {
        if (typeof(T).IsGenericType && typeof(T).GetGenericTypeDefinition() == typeof(Batch<>))
            throw new InvalidDataException("A batch has only one message id. Exclude it and use ProcessBatchAsync().");
        var id = context.MessageId ?? throw new InvalidDataException("The message has no id.");
        var consumer = InboxOfDbContext.OptionsOf(database)?.ConsumerPrefix + context.ReceiveContext.InputAddress.Segments[^1];
        // The envelope is left out of the fingerprint, because it changes when a message is sent again.
        context.TryGetMessage<JsonObject>(out var content);

        // A second consumer on this endpoint would see a duplicate and miss the message.
        var consumers = context.ReceiveContext.GetOrAddPayload(() => new ConsumersOfDelivery());
        if ((context.GetRetryAttempt() == 0 ? Interlocked.Increment(ref consumers.Count) : consumers.Count) > 1)
            throw new InvalidDataException($"Message {id} has another consumer on the same endpoint.");

        var outgoing = new OutgoingMessages(context, database);
        var outcome = await database.ProcessAsync(new(id, consumer, content?.Message.ToJsonString()), async () =>
        {
            await outgoing.BeginTryAsync();
            InnerRetryGuard.Arm(context);
            await next.Send(context);
        }, context.CancellationToken);

        if (outcome == Outcome.Duplicate)
        {
            await outgoing.DiscardIfRolledBackAsync();
            // Otherwise the message would move to the _skipped queue.
            await context.NotifyConsumed(context.ReceiveContext.ElapsedTime, nameof(IdemInbox));
        }
        else if (outcome != Outcome.Claimed)
            throw ClaimTransaction.Refused(id, outcome);
    }

    /// <inheritdoc/>
    public void Probe(ProbeContext context) => context.CreateFilterScope("idem_inbox");
}

internal sealed class ConsumersOfDelivery
{
    public int Count;
}

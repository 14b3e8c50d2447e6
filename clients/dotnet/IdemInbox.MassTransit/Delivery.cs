using System.Text.Json.Nodes;
using MassTransit;
using MassTransit.Context;
using Microsoft.EntityFrameworkCore;

namespace IdemInbox;

// One delivery's way through claim, consumer and commit. It lies under the consumer's context, where it
// marks the messages that the consumer postpones, and holds back its fault until the last try has failed.
internal sealed class Delivery<T> : ConsumeContextScope<T> where T : class
{
    private readonly ConsumeContext<T> received;
    private readonly List<Func<Task>> redeliveries = [];
    private IOutgoingMessages outgoing = null!;
    private MessageIdentity? identity;
    private (string ConsumerType, Exception Error)? fault;
    private bool ran, failed;

    public Delivery(ConsumeContext<T> context) : base(context) => received = context;

    // Defer() copies these, and so does Redeliver() on an endpoint without a redelivery policy.
    public override Headers Headers => identity == null ? base.Headers : (failed ? identity : identity.Postponed()).AddTo(base.Headers);

    // Set while stored messages go out.
    public Func<Uri, Task<ISendEndpoint>>? Route { get; set; }

    public override Task<ISendEndpoint> GetSendEndpoint(Uri address) => Route?.Invoke(address) ?? base.GetSendEndpoint(address);

    public override Task NotifyFaulted<TMessage>(
        ConsumeContext<TMessage> context, TimeSpan duration, string consumerType, Exception exception)
    {
        fault = (consumerType, exception);
        return FailAsync();
    }

    public Task FailAsync()
    {
        failed = true;
        redeliveries.Clear();
        return outgoing.DiscardAsync();
    }

    public async Task ProcessAsync(Func<DbContext> database, IOutgoingMessages messages)
    {
        outgoing = messages;
        try
        {
            await ClaimAndConsumeAsync(database());
        }
        catch (HandledFailureException)
        {
            await outgoing.AfterRollbackAsync();
            if (fault is var (consumerType, error))
                await received.NotifyFaulted(ReceiveContext.ElapsedTime, consumerType, error);
        }
        catch (Exception error)
        {
            await outgoing.DiscardAsync();
            identity?.KeepInRedeliveries(received);
            // For a message that reached no consumer, MassTransit publishes a ReceiveFault instead.
            if (ran)
                await received.NotifyFaulted(ReceiveContext.ElapsedTime, fault?.ConsumerType ?? nameof(IdemInbox), fault?.Error ?? error);
            throw;
        }
    }

    private async Task ClaimAndConsumeAsync(DbContext database)
    {
        var claim = Identify(InboxOfDbContext.OptionsOf(database));
        if (received.TryGetPayload(out MessageRedeliveryContext? policy))
        {
            var postpone = identity!.Postponed().Mark(policy, redeliveries.Add);
            AddOrUpdatePayload(() => postpone, _ => postpone);
        }

        var outcome = await InboxOfDbContext.RetryAsync(database, claim, async transaction =>
        {
            (ran, failed, fault) = (true, false, null);
            redeliveries.Clear();
            InnerRetryGuard.Arm(received);
            await outgoing.ConsumeAsync(database);
            if (failed)
                throw new HandledFailureException();
            await transaction.SaveAsync(CancellationToken);
            // What is sent before the commit must not announce work that a deferred constraint will undo.
            if (redeliveries.Count > 0 || outgoing.SendsBeforeCommit)
                await transaction.Connection.ScalarAsync("SET CONSTRAINTS ALL IMMEDIATE", [], CancellationToken);
            await outgoing.BeforeCommitAsync(database, claim);
            foreach (var redeliver in redeliveries)
                await redeliver();
        }, CancellationToken);

        fault = null;
        if (outcome is not (Outcome.Claimed or Outcome.Duplicate))
            throw ClaimTransaction.Refused(claim.MessageId, outcome);
        await outgoing.AfterCommitAsync(database, claim, outcome);
        // Otherwise the message would move to the _skipped queue.
        if (outcome == Outcome.Duplicate)
            await received.NotifyConsumed(ReceiveContext.ElapsedTime, nameof(IdemInbox));
    }

    private Claim Identify(IdemInboxOptions? options)
    {
        if (typeof(T).IsGenericType && typeof(T).GetGenericTypeDefinition() == typeof(Batch<>))
            throw new InvalidDataException("A batch has only one message id. Exclude it and use ProcessBatchAsync().");
        identity = MessageIdentity.Of(received, options?.ConsumerPrefix + ReceiveContext.InputAddress.Segments[^1]);

        // A second consumer on this endpoint would see a duplicate and miss the message.
        var consumers = ReceiveContext.GetOrAddPayload(() => new ConsumersOfDelivery());
        if ((received.GetRetryAttempt() == 0 ? Interlocked.Increment(ref consumers.Count) : consumers.Count) > 1)
            throw new InvalidDataException($"Message {identity.Id} has another consumer on the same endpoint.");

        // The envelope is left out of the fingerprint, because it changes when a message is sent again.
        received.TryGetMessage<JsonObject>(out var content);
        return new(identity.Id, identity.Consumer, content?.Message.ToJsonString()) { Schema = options?.Schema };
    }

    private sealed class HandledFailureException : Exception;
}

internal sealed class ConsumersOfDelivery
{
    public int Count;
}

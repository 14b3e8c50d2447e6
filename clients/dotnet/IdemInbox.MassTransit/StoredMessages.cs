using MassTransit;
using MassTransit.Middleware;
using MassTransit.Middleware.Outbox;
using Microsoft.EntityFrameworkCore;
using Npgsql;

namespace IdemInbox;

// The storage behind MassTransit's outbox pipe, which it passes through twice: to consume, and to deliver.
internal sealed class StoredMessages<T>(
    Delivery<T> delivery, OutboxConsumeOptions options, IServiceProvider services, IPipe<OutboxConsumeContext<T>> pipe)
    : OutboxConsumeContextProxy<T>(delivery, options, services) where T : class
{
    private readonly List<StoredMessage> messages = [];
    private readonly List<Guid> delivered = [];
    private bool consumed, finished;

    public override bool ContinueProcessing { get; set; } = true;

    public override bool IsMessageConsumed => consumed;

    public override bool IsOutboxDelivered => finished;

    public override int ReceiveCount => this.GetRetryAttempt() + 1;

    public override long? LastSequenceNumber => null;

    // Sends may be concurrent with each other and with the consumer's queries, so they reach the database later.
    public override Task AddSend<TMessage>(SendContext<TMessage> context)
    {
        var message = StoredMessage.From(context, (GetService(typeof(IBus)) as IBus)?.Topology);
        lock (messages)
            messages.Add(message);
        return Task.CompletedTask;
    }

    public override Task SetConsumed() => Task.FromResult(consumed = true);

    public override Task SetDelivered() => Task.FromResult(finished = true);

    public override Task<List<OutboxMessageContext>> LoadOutboxMessages() => Task.FromResult<List<OutboxMessageContext>>([.. messages]);

    public override Task NotifyOutboxMessageDelivered(OutboxMessageContext message)
    {
        if (((StoredMessage)message).StoredId is { } id)
            delivered.Add(id);
        return Task.CompletedTask;
    }

    public override Task RemoveOutboxMessages() => DiscardAsync();

    // One try, in the claim's transaction. EnableRetryOnFailure() may make several.
    public async Task ConsumeAsync(DbContext database)
    {
        await DiscardAsync();
        consumed = false;
        await pipe.Send(this);
    }

    public Task DiscardAsync()
    {
        lock (messages)
            messages.Clear();
        return Task.CompletedTask;
    }

    public async Task BeforeCommitAsync(DbContext database, Claim claim)
    {
        var outbox = new ClaimOutbox((NpgsqlConnection)database.Database.GetDbConnection(), claim);
        foreach (var message in messages)
            await message.StoreAsync(outbox, CancellationToken);
    }

    public Task AfterCommitAsync(DbContext database, Claim claim, Outcome outcome) =>
        outcome == Outcome.Claimed && messages.Count == 0 ? Task.CompletedTask
        : InboxOfDbContext.WithConnectionAsync(database, async connection =>
        {
            var outbox = new ClaimOutbox(connection, claim);
            if (outcome == Outcome.Duplicate)
            {
                messages.Clear();
                messages.AddRange((await outbox.GetUnsentAsync(CancellationToken)).Select(StoredMessage.From));
            }
            try
            {
                await DeliverAsync();
            }
            catch (Exception error) when (delivered.Count < messages.Count && !CancellationToken.IsCancellationRequested)
            {
                // No redelivery can help a parked message.
                if (!await outbox.MarkFailedAsync(messages[delivered.Count].StoredId!.Value, error))
                    throw;
            }
            finally
            {
                await outbox.MarkSentAsync(delivered);
            }
        }, CancellationToken);

    // The consumer failed, but a filter inside the inbox's has dealt with that, and may have sent a redelivery.
    public Task AfterRollbackAsync() => DeliverAsync();

    private Task DeliverAsync()
    {
        // Past any in-memory outbox, which would report a message as sent before it is.
        var transport = InternalOutboxExtensions.SkipOutbox(delivery).ReceiveContext;
        delivery.Route = address => (messages.Find(message => message.DestinationAddress == address && message.PublishedType != null)
            ?? messages.First(message => message.DestinationAddress == address))
            .GetEndpointAsync(transport.SendEndpointProvider, transport.PublishEndpointProvider);
        consumed = true;
        return pipe.Send(this);
    }
}

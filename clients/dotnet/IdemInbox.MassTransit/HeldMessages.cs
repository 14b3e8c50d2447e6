using MassTransit;
using MassTransit.Context;
using MassTransit.Middleware.InMemoryOutbox;
using Microsoft.EntityFrameworkCore;
using Microsoft.EntityFrameworkCore.Storage;
using Npgsql;

namespace IdemInbox;

// Keeps a consumer's messages in memory. They go out just before the commit, since after it a failure would
// lose them. An endpoint with UseInMemoryOutbox() has chosen that risk, and keeps its own outbox.
internal sealed class HeldMessages<T> : IOutgoingMessages where T : class
{
    private readonly IPipe<ConsumeContext<T>> next;
    private readonly WatchedOutbox? own;
    private readonly OutboxContext outbox;
    private object? lastTransaction;
    private bool tried;

    public HeldMessages(Delivery<T> delivery, IPipe<ConsumeContext<T>> next)
    {
        this.next = next;
        outbox = delivery.TryGetPayload<OutboxContext>(out var existing) ? existing : own = new(delivery);
        Context = (ConsumeContext<T>?)own ?? delivery;
        // The in-memory outbox schedules at once and cancels after a failure, which delayed messages do not support.
        // Azure Service Bus does, and knows the token for cancelling only once it has sent the message.
        if (delivery.ReceiveContext.InputAddress.Scheme != "sb" && delivery.TryGetPayload<MessageSchedulerContext>(out var scheduler))
        {
            scheduler = new ConsumeMessageSchedulerContext(Context, scheduler.SchedulerFactory);
            delivery.AddOrUpdatePayload(() => scheduler, _ => scheduler);
        }
    }

    public ConsumeContext<T> Context { get; }

    public ConsumeContext Holder => Context;

    public bool SendsBeforeCommit => own is { IsUsed: true };

    public async Task ConsumeAsync(DbContext database)
    {
        if (tried)
            await DiscardAsync();
        tried = true;
        if (own == null && ExecutionStrategy.Current is { RetriesOnFailure: true })
            lastTransaction = await ((NpgsqlConnection)database.Database.GetDbConnection())
                .ScalarAsync("SELECT pg_current_xact_id()::text", [], Context.CancellationToken);
        await next.Send(Context);
        if (own != null)
            await own.ConsumeCompleted;     // sends that the consumer did not await
    }

    public Task DiscardAsync() => outbox.DiscardPendingActions();

    public Task BeforeCommitAsync(DbContext database, Claim claim) => FlushAsync();

    // A retry found a duplicate. Either the last try committed and its reply was lost, or another copy won.
    public Task AfterCommitAsync(DbContext database, Claim claim, Outcome outcome) =>
        outcome != Outcome.Duplicate || !tried ? Task.CompletedTask
        : lastTransaction == null ? DiscardAsync()
        : InboxOfDbContext.WithConnectionAsync(database, async connection =>
        {
            if (await connection.ScalarAsync(
                    "SELECT pg_xact_status($1::xid8)", [Sql.Value(lastTransaction)], Context.CancellationToken) is not "committed")
                await DiscardAsync();
        }, Context.CancellationToken);

    public Task AfterRollbackAsync() => FlushAsync();

    private Task FlushAsync() => own?.ExecutePendingActions(concurrentMessageDelivery: false) ?? Task.CompletedTask;

    private sealed class WatchedOutbox(ConsumeContext<T> context) : InMemoryOutboxConsumeContext<T>(context), OutboxContext
    {
        public bool IsUsed { get; private set; }

        Task OutboxContext.Add(Func<Task> method)
        {
            IsUsed = true;
            return Add(method);
        }
    }
}

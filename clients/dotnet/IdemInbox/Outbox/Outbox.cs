namespace IdemInbox;

// Publishes what a runner's handlers have sent. It holds no connection while it waits for the broker.
internal sealed class Outbox(
    Transactions transactions, string consumer, string schema, InboxRunnerOptions options,
    Lifetime lifetime, RunnerLog log)
{
    // The work has committed, so what fails here is left to the sweeper.
    public async Task PublishAsync(PendingMessage pending)
    {
        if (options.Publisher == null)
            return;
        try
        {
            var publisher =
                new ClaimPublisher(transactions, pending, Publisher.Within(options.PublishTimeout));
            if (await publisher.RunAsync(lifetime.Aborting) is { } parked)
                log.Report(RunnerEvent.OutgoingParked, parked, pending.Message.Id);
        }
        catch (Exception error)
        {
            log.Report(RunnerEvent.LeftToSweeper, error, pending.Message.Id);
        }
    }

    public Task RunSweeperAsync() => lifetime.RepeatAsync(RunnerEvent.SweepFailed, async () =>
    {
        if (options.Publisher != null)
            await new OutboxSweep(transactions, consumer, schema, Publisher, options.PublishTimeout,
                lifetime.Stopping).RunAsync(options.SweepAfter, log: null);
    });

    // On a thread of its own, so that the timeout also frees the slot of a publisher that blocks.
    private UnsentMessagePublisher Publisher => (message, cancellation) =>
        Task.Run(() => options.Publisher!(message, cancellation), cancellation);
}

using System.Collections.Concurrent;

namespace IdemInbox;

// Publishes the outgoing messages of a runner or a relay, or has their effects performed. It holds
// no connection while it waits for a broker or an effect.
internal sealed class Outbox(Runtime runtime)
{
    private const int MaxSequences = 32;

    private static readonly TimeSpan TimeInOrder = TimeSpan.FromMilliseconds(500);
    private static readonly TimeSpan TimeToRecord = TimeSpan.FromSeconds(5);

    private readonly InboxRunnerOptions options = runtime.Options;
    private readonly Lifetime lifetime = runtime.Lifetime;
    private readonly ConcurrentDictionary<Task, bool> sequences = [];

    public EffectPerformer Effects { get; } = new(runtime);

    public bool CanDeliver => options.Publisher != null || options.Effects != null;

    // On a thread of its own, so that the timeout also frees the slot of a publisher that blocks.
    private UnsentMessagePublisher Publisher => (message, cancellation) =>
        Task.Run(() => options.Publisher!(message, cancellation), cancellation);

    // The work has committed, so what fails here is left to the sweeper.
    public Task PublishAsync(PendingMessage pending) => CanDeliver
        ? ReportAsync(PublisherOf(pending).RunAsync(lifetime.Aborting), pending.Message.Id)
        : Task.CompletedTask;

    // A runner's publisher gets the swept messages one at a time. Effects are too slow for that.
    public Task RunSweeperAsync() => options.Effects != null
        ? RunOverlappingSweeperAsync()
        : lifetime.RepeatAsync(RunnerEvent.SweepFailed, async () =>
        {
            if (CanDeliver)
                await new OutboxSweep(runtime.Transactions, runtime.Name, runtime.Inbox.Schema,
                    Publisher, options.PublishTimeout, lifetime.Stopping)
                    .RunAsync(options.SweepAfter, log: null);
        });

    // Ends when the messages that it has taken are dealt with.
    public async Task RunOverlappingSweeperAsync()
    {
        await lifetime.RepeatAsync(RunnerEvent.WaitingForDatabase, async () =>
        {
            while (!lifetime.Stopping.IsCancellationRequested && await TakeAsync() is [_, ..] taken)
                await StartSequencesAsync(taken);
        });
        await Task.WhenAll(sequences.Keys);
    }

    private async Task<List<UnsentMessage>> TakeAsync()
    {
        var room = MaxSequences - sequences.Count;
        return room <= 0 ? [] : await runtime.Health.WatchPollAsync(this, UnsentMessage.TakeAsync(
            runtime.Transactions, runtime.Inbox.Schema, runtime.Name, room, options.SweepAfter,
            lease: options.PublishTimeout + TimeToRecord, lifetime.Aborting));
    }

    // The messages of one claim form a sequence. Sequences run one after another while that is
    // quick. After half a second, the rest start together, so a slow one delays them no longer.
    private async Task StartSequencesAsync(List<UnsentMessage> taken)
    {
        using var inOrder = new CancellationTokenSource(TimeInOrder);
        foreach (var sequence in taken.GroupBy(message => message.Stream ?? message.IncomingId))
        {
            var claim = new Claim(sequence.Key, runtime.Name) { Schema = runtime.Inbox.Schema };
            var running = ReportAsync(
                PublisherOf(claim).PublishEachAsync([.. sequence], lifetime.Aborting), sequence.Key);
            sequences[running] = true;
            var removed = running.ContinueWith(
                ended => sequences.Remove(ended, out _), TaskScheduler.Default);
            await removed.EndsWithinAsync(Timeout.InfiniteTimeSpan, inOrder.Token);
        }
    }

    private ClaimPublisher PublisherOf(IClaim claim) => new(runtime.Transactions, claim, DeliverAsync);

    private Task DeliverAsync(UnsentMessage message, CancellationToken cancellation)
    {
        if (options.Effects?.GetValueOrDefault(message.Destination) is { } effect)
            return Effects.PerformAsync(effect, message, cancellation);
        if (options.Publisher == null)
            throw new InvalidOperationException(
                $"The destination '{message.Destination}' is no effect, and there is no publisher.");
        return Publisher.Within(options.PublishTimeout)(message, cancellation);
    }

    private async Task ReportAsync(Task<Exception?> publishing, string incomingId)
    {
        try
        {
            if (await publishing is { } parked)
                runtime.Log.Report(RunnerEvent.OutgoingParked, parked, incomingId);
        }
        catch (EffectInProgressException)
        {
            // A mere duplicate gets here. If that attempt fails, it or a later try reports it.
        }
        catch (Exception error)
        {
            runtime.Log.Report(RunnerEvent.LeftToSweeper, error, incomingId);
        }
    }
}

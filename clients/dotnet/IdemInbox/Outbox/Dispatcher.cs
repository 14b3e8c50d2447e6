using System.Collections.Concurrent;
using System.Diagnostics;
using System.Diagnostics.CodeAnalysis;

namespace IdemInbox;

// Keeps many of a sender's queues in flight, with one message each.
//
// Only the loop in RunAsync() uses the database and the limits. Whatever ends while it waits for the
// database is recorded together in its next round, so batches grow with the load.
[SuppressMessage("Design", "CA1001", Justification = "The semaphores have no wait handles.")]
internal sealed class Dispatcher(Service service, Destinations destinations, bool isRelay) : ILoop
{
    // A message may itself be what breaks the connection, so later losses count as its failures.
    private const int MostReleases = 3;

    // After a message, polls stay quick for a while.
    private const double QuickPollSeconds = 0.04, RecentSeconds = 1.2;

    // So that polling keeps a connection busy for at most a fifth of the time.
    private const int PausePerRound = 4;

    private static readonly TimeSpan PollWhileHolding = TimeSpan.FromSeconds(1);
    private static readonly TimeSpan AgeInterval = TimeSpan.FromSeconds(5);

    // After the grace period, to record the last outcomes and give the other leases back.
    private static readonly TimeSpan TimeToGiveBack = TimeSpan.FromSeconds(4);

    private readonly InboxRunnerOptions options = service.Options;
    private readonly Lifetime lifetime = service.Lifetime;

    private readonly List<ConcurrencyLimit> limits = [];
    private readonly Dictionary<Lease, ConcurrencyLimit> held = [];
    private readonly ConcurrentQueue<(Lease Lease, Ending How, FailedTry? Failure)> ended = [];
    private readonly SemaphoreSlim alarm = new(0);

    // One for all limits, because the application's functions may share what is not thread-safe.
    private readonly SemaphoreSlim serialLock = new(1);

    private long? measuredAt;
    private long drainedAt, takenAt;
    private volatile bool isBusy;

    private enum Ending
    {
        Confirmed,
        Deleted,    // by the effect's completion
        GivenBack,
        Failed,
    }

    public TimeSpan LongestWork => destinations.CanDeliver ? options.PublishTimeout : TimeSpan.Zero;

    public bool IsBusy => isBusy;

    public long DrainedAt => Volatile.Read(ref drainedAt);

    public long TakenAt => Volatile.Read(ref takenAt);

    private bool IsOneSweep => options.Host == ServiceHost.OwnCall;

    private bool HasTime => service.Deadlines.Allow(LongestWork);

    private bool IsStopping => lifetime.Stopping.IsCancellationRequested;

    public void Wake()
    {
        if (alarm.CurrentCount == 0)
            alarm.Release();
    }

    // Ends when the runner is stopping, and nothing is left to record. A single sweep also ends once nothing is due.
    public async Task RunAsync()
    {
        using var cutOff = new CancellationTokenSource();
        using var stopping = lifetime.Stopping.Register(Wake);
        using var aborting = lifetime.Aborting.Register(() => cutOff.CancelAfter(TimeToGiveBack));
        var store = new LeaseStore(service);
        for (var round = new Round(); ;)
        {
            // An outcome that an outage has left unrecorded waits for the next call too.
            while (service.Deadlines.IsBetweenCalls && held.Count == 0 && !IsStopping)
                await alarm.WaitAsync(CancellationToken.None);
            isBusy = true;
            var mayBegin = !IsStopping && HasTime;
            // If a take is what keeps failing, it must not keep outcomes from being recorded.
            var mayTake = mayBegin && !round.HasOutcomes;
            CollectOutcomes(round);
            AddLimits();
            round.Takes = mayTake ? ReserveTakes() : [];
            round.Renewing = [.. held.Keys.Where(lease => !lease.IsLost && lease.SinceRenewal > Lease.RenewalInterval)];
            round.MeasuresAge = limits.Count > 0 && mayBegin && !IsWithin(AgeInterval, measuredAt);

            // An outcome stays in the round until that has committed, so an outage repeats nothing.
            var askedAt = Stopwatch.GetTimestamp();
            var hasSucceeded = round.IsEmpty || await TryExchangeAsync(store, round, cutOff.Token);
            if (hasSucceeded && mayTake && held.Count == 0 && await HasMissedNothingAsync(round, cutOff.Token))
                Volatile.Write(ref drainedAt, askedAt);
            if (hasSucceeded)
                round = new();
            else if (lifetime.Aborting.IsCancellationRequested)
                return;
            isBusy = held.Count > 0 || round.HasOutcomes;
            if (IsStopping ? !isBusy : IsOneSweep && DrainedAt == askedAt)
                return;
            await alarm.WaitAsync(NextPause(hasSucceeded, askedAt), CancellationToken.None);
        }
    }

    private static bool IsWithin(TimeSpan time, long? timestamp) =>
        timestamp != null && Stopwatch.GetElapsedTime(timestamp.Value) < time;

    // An effect whose limits are used up has had no take, but may have no message either. A take can also
    // miss a backlog that has just formed, which matters if no other take follows.
    private async Task<bool> HasMissedNothingAsync(Round round, CancellationToken cancellation) =>
        (round.Takes.Count == limits.Count && !IsOneSweep) || await service.HasDueAsync(withLetters: false, cancellation) == false;

    // Once the last message is no longer recent, each pause is twice as long as the last.
    private TimeSpan NextPause(bool hasSucceeded, long askedAt)
    {
        var longest = (held.Count > 0 || IsStopping) && PollWhileHolding < options.Interval ? PollWhileHolding : options.Interval;
        if (!hasSucceeded)
            return longest;
        var seconds = takenAt == 0 ? double.PositiveInfinity : Stopwatch.GetElapsedTime(takenAt).TotalSeconds - RecentSeconds;
        foreach (var limit in limits)
            seconds = Math.Min(seconds, limit.Shared?.SecondsUntilOpen ?? seconds);
        seconds = Math.Max(seconds, Math.Max(QuickPollSeconds, PausePerRound * Stopwatch.GetElapsedTime(askedAt).TotalSeconds));
        return seconds < longest.TotalSeconds ? TimeSpan.FromSeconds(seconds) : longest;
    }

    // A source may set the publisher after the start.
    private void AddLimits()
    {
        if (!destinations.CanDeliver || limits.Exists(limit => limit.Effect == null))
            return;
        if (limits.Count == 0)
            foreach (var effect in options.Effects?.Keys ?? [])
                limits.Add(new(effect, options, destinations, isRelay));
        if (options.Publisher != null)
            limits.Add(new(effect: null, options, destinations, isRelay));
    }

    private List<Take> ReserveTakes()
    {
        var takes = new List<Take>();
        foreach (var limit in limits)
            if (!LacksBroker(limit) && limit.Reserve(Wake) is > 0 and var count)
                takes.Add(new(limit, count));
        return takes;
    }

    private bool LacksBroker(ConcurrencyLimit limit) => limit.Effect == null && destinations.IsBrokerAway;

    private async Task<bool> TryExchangeAsync(LeaseStore store, Round round, CancellationToken cancellation)
    {
        var askedAt = Stopwatch.GetTimestamp();
        Answer? answer = null;
        try
        {
            answer = await service.Health.WatchPollAsync(this, () => store.ExchangeAsync(round, cancellation));
        }
        catch (Exception error) when (!IsOneSweep)
        {
            if (!lifetime.Aborting.IsCancellationRequested)
                service.Log.Report(RunnerEvent.WaitingForDatabase, error);
        }
        foreach (var (index, take) in round.Takes.Index())
        {
            Admit(take, answer?.Taken[index] ?? [], askedAt);
            if (answer?.Taken[index].Count < take.Count)
                take.Limit.NoteBacklogGone();
        }
        if (answer == null)
            return false;
        foreach (var failed in round.Failed.Where(each => answer.Parked.Contains(each.Try.Message)))
            destinations.NoteParking(failed);
        foreach (var lease in round.Renewing)
            (lease.RenewedAt, lease.IsLost) = (askedAt, answer.Lost.Contains(lease.Stored.Id));
        if (round.MeasuresAge)
        {
            measuredAt = askedAt;
            destinations.Tally.NoteOldestUnsent(answer.OldestUnsentSeconds);
        }
        return true;
    }

    private void Admit(Take take, List<Lease> taken, long askedAt)
    {
        var (limit, concurrent, serial) = (take.Limit, new List<Lease>(), new List<Lease>());
        limit.EndTake(take.Count, taken);
        foreach (var lease in taken.OrderBy(lease => lease.StoredAt))
        {
            held[lease] = limit;
            lease.RenewedAt = askedAt;
            Volatile.Write(ref takenAt, askedAt);
            if (!limit.IsSerial(lease))
                concurrent.Add(lease);
            else if (limit.TryAdmitSerial(lease))
                serial.Add(lease);
            else
                End(lease, Ending.GivenBack);
        }
        if (concurrent.Count > 0)
            _ = Task.Run(() => concurrent.ForEach(lease => _ = TryAsync(lease, limit)));
        if (serial.Count > 0)
            _ = TrySeriallyAsync(serial, limit);
        if (taken.Count == take.Count)  // there may be more
            Wake();
    }

    // After the timeout, this no longer waits for a call before it begins the next.
    private async Task TrySeriallyAsync(List<Lease> leases, ConcurrencyLimit limit)
    {
        await serialLock.WaitAsync(CancellationToken.None);
        try
        {
            using var timeout = new CancellationTokenSource(limit.SerialTimeout ?? Timeout.InfiniteTimeSpan);
            foreach (var lease in leases)
            {
                // While the database is away, a lease runs out and another process may take it.
                if (lease.IsLost || lease.SinceRenewal > Lease.Length - Lease.RenewalInterval)
                    End(lease, Ending.GivenBack);
                else
                    await TryAsync(lease, limit).EndsWithinAsync(Timeout.InfiniteTimeSpan, timeout.Token);
            }
        }
        finally
        {
            serialLock.Release();
        }
    }

    private async Task TryAsync(Lease lease, ConcurrencyLimit limit)
    {
        if (IsStopping || !HasTime)
        {
            End(lease, Ending.GivenBack);
            return;
        }
        lease.HasStarted = true;
        var began = Stopwatch.GetTimestamp();
        try
        {
            var message = OutgoingHeaders.Decode(lease.Stored);
            var delivery = destinations.DeliverAsync(message, new(lease.TryNumber, Lease.Length, IsInSlot: false),
                limit.Shared is { } shared ? () => shared.NoteCall(lease) : null);
            if (destinations.EffectOf(message) != null && !await destinations.AwaitEffectAsync(delivery, message))
            {
                lease.IsOverdue = true;
                await delivery.WaitAsync(lifetime.Aborting);
            }
            var isDeleted = await delivery;
            destinations.NoteSuccess(message);
            End(lease, isDeleted ? Ending.Deleted : Ending.Confirmed);
        }
        catch (MessageGoneException)
        {
            End(lease, Ending.GivenBack);
        }
        catch (Exception error)
        {
            var isCutOff = error is OperationCanceledException && lifetime.Aborting.IsCancellationRequested;
            if (isCutOff || (LacksBroker(limit) && lease.TryNumber - 1 - lease.Failures < MostReleases))
                End(lease, Ending.GivenBack);
            else
            {
                destinations.NoteFailure(lease.Stored, error, began);
                var failure = SendFailure.Of(error, lease.Failures + 1, lease.LatestError);
                End(lease, Ending.Failed, new(TryId.Of(lease), failure, lease.Stored.IncomingId, error));
            }
        }
    }

    private void End(Lease lease, Ending how, FailedTry? failure = null)
    {
        ended.Enqueue((lease, how, failure));
        Wake();
    }

    private void CollectOutcomes(Round round)
    {
        while (ended.TryDequeue(out var next))
        {
            var (lease, how, failure) = next;
            held.Remove(lease, out var limit);
            limit!.Release(lease);
            if (how == Ending.Confirmed)
                round.Confirmed.Add(lease.Stored.Id);
            else if (how == Ending.GivenBack)
                round.GivenBack.Add(TryId.Of(lease));
            else if (how == Ending.Failed)
                round.Failed.Add(failure!);
        }
    }
}

using System.Collections.Concurrent;
using System.Diagnostics;
using System.Diagnostics.CodeAnalysis;

namespace IdemInbox;

// Keeps many of a sender's queues in flight, with one message each.
//
// Only the loop in RunAsync() uses the database and the rooms. Whatever ends while it waits for the
// database is recorded together in its next round, so batches grow with the load.
[SuppressMessage("Design", "CA1001", Justification = "The semaphores have no wait handles.")]
internal sealed class Dispatcher(Service service, Destinations destinations, bool isRelay)
{
    // How many keyed messages the application's publisher gets at once, by default.
    private const int KeyedPublishes = 500;

    // A message may itself be what breaks the connection, so later losses count as its failures.
    private const int MostReleases = 3;

    // After a message, polls stay quick for a while.
    private const double QuickPollSeconds = 0.04, RecentSeconds = 1.2;

    // So that polling keeps a connection busy for at most a fifth of the time.
    private const int PausePerRound = 4;

    private static readonly TimeSpan PollWhileHolding = TimeSpan.FromSeconds(1);
    private static readonly TimeSpan AgeInterval = TimeSpan.FromSeconds(5);
    private static readonly TimeSpan Patience = TimeSpan.FromMilliseconds(500);

    // After the grace period, to record the last outcomes and give the other leases back.
    private static readonly TimeSpan TimeToGiveBack = TimeSpan.FromSeconds(4);

    private readonly InboxRunnerOptions options = service.Options;
    private readonly Lifetime lifetime = service.Lifetime;

    // A runner without effects gives its publisher the unkeyed messages strictly one at a time.
    private readonly bool losesPatience = isRelay || service.Options.Effects != null;

    private readonly List<Room> rooms = [];
    private readonly Dictionary<Lease, Room> held = [];
    private readonly ConcurrentQueue<(Lease Lease, Ending How, SendFailure? Failure)> ended = [];
    private readonly SemaphoreSlim turn = new(1), alarm = new(0);
    private long? takenAt, measuredAt;
    private bool hasLeases;

    private enum Ending
    {
        Confirmed,
        Deleted,    // by the effect's completion
        GivenBack,
        Failed,
    }

    private bool IsStopping => lifetime.Stopping.IsCancellationRequested;

    public void Wake()
    {
        if (alarm.CurrentCount == 0)
            alarm.Release();
    }

    // Ends when the runner is stopping, and nothing is left to record.
    public async Task RunAsync()
    {
        using var cutOff = new CancellationTokenSource();
        using var stopping = lifetime.Stopping.Register(Wake);
        using var aborting = lifetime.Aborting.Register(() => cutOff.CancelAfter(TimeToGiveBack));
        hasLeases = service.Inbox.HasLeases;
        ILeaseStore store = hasLeases ? new LeaseStore(service) : new OlderLeaseStore(service);
        for (var round = new Round(); ;)
        {
            // If a take is what keeps failing, it must not keep outcomes from being recorded.
            var mayTake = !round.HasOutcomes && !IsStopping;
            CollectOutcomes(round);
            OpenRooms();
            round.Takes = mayTake ? ReserveTakes() : [];
            round.Renewing = [.. held.Keys.Where(lease => !lease.IsLost && lease.SinceRenewal > Lease.RenewalInterval)];
            round.MeasuresAge = hasLeases && rooms.Count > 0 && !IsStopping && !IsWithin(AgeInterval, measuredAt);

            // An outcome stays in the round until that has committed, so an outage repeats nothing.
            var askedAt = Stopwatch.GetTimestamp();
            var hasSucceeded = round.IsEmpty || await TryExchangeAsync(store, round, cutOff.Token);
            if (hasSucceeded)
                round = new();
            else if (lifetime.Aborting.IsCancellationRequested)
                return;
            if (IsStopping && held.Count == 0 && !round.HasOutcomes)
                return;
            await alarm.WaitAsync(NextPause(hasSucceeded, askedAt), CancellationToken.None);
        }
    }

    private static bool IsWithin(TimeSpan time, long? timestamp) =>
        timestamp != null && Stopwatch.GetElapsedTime(timestamp.Value) < time;

    // Once the last message is no longer recent, each pause is twice as long as the last.
    private TimeSpan NextPause(bool hasSucceeded, long askedAt)
    {
        var longest = (held.Count > 0 || IsStopping) && PollWhileHolding < options.Interval ? PollWhileHolding : options.Interval;
        if (!hasSucceeded)
            return longest;
        var seconds = takenAt == null ? double.PositiveInfinity : Stopwatch.GetElapsedTime(takenAt.Value).TotalSeconds - RecentSeconds;
        foreach (var room in rooms)
            seconds = Math.Min(seconds, room.Limit?.SecondsUntilOpen ?? seconds);
        seconds = Math.Max(seconds, Math.Max(QuickPollSeconds, PausePerRound * Stopwatch.GetElapsedTime(askedAt).TotalSeconds));
        return seconds < longest.TotalSeconds ? TimeSpan.FromSeconds(seconds) : longest;
    }

    // A source may set the publisher after the start.
    private void OpenRooms()
    {
        if (!destinations.CanDeliver || rooms.Exists(room => room.Effect == null))
            return;
        if (!hasLeases)     // leases are not renewed, so none may wait for long
        {
            Open(null, losesPatience ? Room.MostInTurn : 1, takesTurns: true);
            return;
        }
        if (rooms.Count == 0 && options.Effects != null)
            foreach (var (name, effect) in options.Effects)
            {
                var limit = EffectLimit.Of(effect);
                Open(name, limit?.Concurrency ?? Room.MostInTurn, takesTurns: limit == null, limit);
            }
        if (options.Publisher != null)
        {
            var size = options.PublishConcurrency ?? destinations.Broker?.Concurrency;
            Open(null, size ?? KeyedPublishes, takesTurns: size == null);
        }

        void Open(string? effect, int size, bool takesTurns, EffectLimit? limit = null) =>
            rooms.Add(new(effect, size) { TakesTurns = takesTurns, LosesPatience = losesPatience, Limit = limit });
    }

    private List<Take> ReserveTakes()
    {
        var takes = new List<Take>();
        foreach (var room in rooms)
        {
            BoundTurns(room);
            // An older inbox has one room for everything, and its effects need no broker.
            var isClosed = LacksBroker(room) && (hasLeases || options.Effects == null);
            if (!isClosed && room.Reserve(Wake) is > 0 and var count)
                takes.Add(new(room, count));
        }
        return takes;
    }

    // What the slots hand over overlaps no more than it would there, until that is gone. While some
    // calls succeed, this also makes those that the slots no longer do.
    private void BoundTurns(Room room)
    {
        if (isRelay || destinations.CrowdingOf(room.Effect) is not { } crowding)
            return;
        var wasTakenOver = crowding.IsTakenOver;
        crowding.HandBackIfOver(room.TurnsInUse);
        room.UsualTurns = crowding.IsTakenOver ? options.Slots!.Value : Room.MostInTurn;
        if (IsFailing(room))
            room.Turns = options.Slots!.Value;
        else if (wasTakenOver)
            room.Turns = options.Slots!.Value + crowding.ExtraTurns;
    }

    private bool IsFailing(Room room) => room.Effect != null && destinations.IsFailing(room.Effect);

    private bool LacksBroker(Room room) => room.Effect == null && destinations.IsBrokerAway;

    private async Task<bool> TryExchangeAsync(ILeaseStore store, Round round, CancellationToken cancellation)
    {
        var askedAt = Stopwatch.GetTimestamp();
        Answer? answer = null;
        try
        {
            answer = await service.Health.WatchPollAsync(this, () => store.ExchangeAsync(round, cancellation));
        }
        catch (Exception error)
        {
            if (!lifetime.Aborting.IsCancellationRequested)
                service.Log.Report(RunnerEvent.WaitingForDatabase, error);
        }
        foreach (var (index, take) in round.Takes.Index())
        {
            Admit(take, answer?.Taken[index] ?? [], askedAt);
            if (answer?.Taken[index].Count < take.Count && !IsFailing(take.Room))
                take.Room.Turns = Room.MostInTurn;
        }
        if (answer == null)
            return false;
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
        var (room, atOnce, inTurn) = (take.Room, new List<Lease>(), new List<Lease>());
        room.EndTake(take.Count, taken);
        foreach (var lease in taken.OrderBy(lease => lease.StoredAt))
        {
            held[lease] = room;
            takenAt = lease.RenewedAt = askedAt;
            if (!room.MustTakeTurns(lease))
                atOnce.Add(lease);
            else if (room.TryJoinTurns(lease))
                inTurn.Add(lease);
            else
                End(lease, Ending.GivenBack);
        }
        if (atOnce.Count > 0)
            _ = Task.Run(() => atOnce.ForEach(lease => _ = TryAsync(lease, room)));
        if (inTurn.Count > 0)
            _ = TryInTurnAsync(inTurn, room);
        if (taken.Count == take.Count)  // there may be more
            Wake();
    }

    // They run one after another while that is quick. Then the rest start together.
    private async Task TryInTurnAsync(List<Lease> leases, Room room)
    {
        await turn.WaitAsync(CancellationToken.None);
        try
        {
            using var patience = new CancellationTokenSource(losesPatience ? Patience : Timeout.InfiniteTimeSpan);
            foreach (var lease in leases)
            {
                // While the database is away, a lease runs out and another process may take it.
                if (lease.IsLost || lease.SinceRenewal > Lease.Length - Lease.RenewalInterval)
                    End(lease, Ending.GivenBack);
                else
                    await TryAsync(lease, room).EndsWithinAsync(Timeout.InfiniteTimeSpan, patience.Token);
            }
        }
        finally
        {
            turn.Release();
        }
    }

    private async Task TryAsync(Lease lease, Room room)
    {
        if (IsStopping)
        {
            End(lease, Ending.GivenBack);
            return;
        }
        lease.HasStarted = true;
        var began = Stopwatch.GetTimestamp();
        try
        {
            var message = OutgoingHeaders.Decode(lease.Stored);
            var delivery = destinations.DeliverAsync(message, room.Limit is { } limit ? () => limit.NoteCall(lease) : null);
            if (destinations.EffectOf(message) != null &&
                !await destinations.AwaitEffectAsync(delivery, message, lease.IsExtra))
            {
                lease.IsOverdue = true;
                await delivery.WaitAsync(lifetime.Aborting);
            }
            var isDeleted = await delivery;
            destinations.NoteSuccess(message);
            End(lease, isDeleted ? Ending.Deleted : Ending.Confirmed);
        }
        catch (Exception error)
        {
            var isCutOff = error is OperationCanceledException && lifetime.Aborting.IsCancellationRequested;
            if (isCutOff || (hasLeases && LacksBroker(room) && lease.TryNumber - 1 - lease.Failures < MostReleases))
                End(lease, Ending.GivenBack);
            else
            {
                destinations.NoteFailure(lease.Stored, error, began);
                // What a slot would have tried prolongs a takeover. Only a slot begins one.
                if (lease is { Failures: 0, HasKey: false } && destinations.CrowdingOf(room.Effect) is { IsTakenOver: true } crowding)
                    crowding.AddFailure(began);
                End(lease, Ending.Failed, SendFailure.Of(error, lease.Failures + 1, lease.LatestError));
            }
        }
    }

    private void End(Lease lease, Ending how, SendFailure? failure = null)
    {
        ended.Enqueue((lease, how, failure));
        Wake();
    }

    private void CollectOutcomes(Round round)
    {
        while (ended.TryDequeue(out var next))
        {
            var (lease, how, failure) = next;
            held.Remove(lease, out var room);
            room!.Leave(lease);
            if (how == Ending.Confirmed)
                round.Confirmed.Add(lease.Stored.Id);
            else if (how == Ending.GivenBack)
                round.GivenBack.Add(TryId.Of(lease));
            else if (how == Ending.Failed)
                round.Failed.Add((TryId.Of(lease), failure!));
        }
    }
}

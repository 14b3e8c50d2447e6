using System.Diagnostics;

namespace IdemInbox;

// Makes fresh deliveries wait until the redeliveries stored before them have been tried. Thread-safe.
//
// After a restart, say that 1 and 2 are redelivered, and so stored, and 3 is fresh. With a key, 3
// would be stored behind them. Storing is faster than handling, so 4, 5 and the broker's whole
// backlog would follow it into the database. With one slot and no key, 3 would overtake them.
internal sealed class CatchUp
{
    // Stands for the messages without a key, if there is one slot. No real key is empty.
    public const string Unkeyed = "";

    // The database keeps a key's order anyway, so that wait may end when nothing moves.
    private static readonly TimeSpan MaxStall = TimeSpan.FromSeconds(5);

    private readonly Lock gate = new();
    private readonly Dictionary<string, Backlog> backlogs = [];
    private readonly List<string> runningKeys = [];
    private readonly Stopwatch sinceProgress = new();
    private readonly bool hasOneSlot;
    private long takes;

    public CatchUp(bool hasOneSlot)
    {
        this.hasOneSlot = hasOneSlot;
        if (hasOneSlot)
            backlogs[Unkeyed] = new() { MayHaveInherited = true };
    }

    public async Task WaitAsync(ConsumedMessage message, CancellationToken waiting)
    {
        if (KeyOf(message) is not { } key)
            return;
        while (true)
        {
            Backlog? backlog;
            TimeSpan time;
            lock (gate)
            {
                time = key == Unkeyed ? MaxStall : MaxStall - sinceProgress.Elapsed;
                if (time <= TimeSpan.Zero)
                    End(key);
                if (!backlogs.TryGetValue(key, out backlog))
                    return;
            }
            if (await backlog.Ended.Task.EndsWithinAsync(time, waiting))
                return;
            waiting.ThrowIfCancellationRequested();
        }
    }

    public void NoteStored(ConsumedMessage redelivery)
    {
        if (KeyOf(redelivery) is not { } key)
            return;
        lock (gate)
        {
            if (!backlogs.TryGetValue(key, out var backlog))
                backlogs[key] = backlog = new();
            backlog.Stored++;
            NoteProgress(backlog);
        }
    }

    public void BeginTake()
    {
        lock (gate)
            takes++;
    }

    // A short take got all that was due. So a key that was quiet throughout has nothing to wait
    // for: another process has its letters, or they are behind one that failed.
    public void EndTake(List<Letter> taken, bool isShort)
    {
        lock (gate)
        {
            runningKeys.AddRange(taken.Select(letter => KeyOf(letter.Message)).OfType<string>());
            var isInherited = taken is [{ TryNumber: 1, Message.PrecedesFresh: true }];
            if (!isInherited && backlogs.TryGetValue(Unkeyed, out var unkeyed))
            {
                unkeyed.MayHaveInherited = false;
                if (unkeyed.IsEmpty)
                    End(Unkeyed);
            }
            if (!isShort)
                return;
            foreach (var (key, backlog) in backlogs)
                if (backlog.ActiveAtTake < takes && !runningKeys.Contains(key))
                    End(key);
        }
    }

    public void NoteTried(Letter letter, bool succeeded)
    {
        if (KeyOf(letter.Message) is not { } key)
            return;
        lock (gate)
        {
            runningKeys.Remove(key);
            if (!backlogs.TryGetValue(key, out var backlog))
                return;
            NoteProgress(backlog);
            if (!backlog.MayHaveInherited)
                backlog.Stored--;
            if (!succeeded || backlog.IsEmpty)
                End(key);
        }
    }

    private string? KeyOf(ConsumedMessage message) => message.Key ?? (hasOneSlot ? Unkeyed : null);

    private void NoteProgress(Backlog backlog)
    {
        backlog.ActiveAtTake = takes;
        sinceProgress.Restart();
    }

    private void End(string key)
    {
        if (backlogs.Remove(key, out var backlog))
            backlog.Ended.SetResult();
    }

    private sealed class Backlog
    {
        public TaskCompletionSource Ended { get; } =
            new(TaskCreationOptions.RunContinuationsAsynchronously);

        // An earlier process may have left redeliveries, until a take brings something else.
        public bool MayHaveInherited { get; set; }

        public bool IsEmpty => !MayHaveInherited && Stored == 0;

        public int Stored { get; set; }

        public long ActiveAtTake { get; set; }
    }
}

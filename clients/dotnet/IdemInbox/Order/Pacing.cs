using System.Diagnostics;

namespace IdemInbox;

// Slows the deliveries of a key while its line is moving, so that the line gets shorter. Thread-safe.
//
// Storing is faster than handling, so one failure would otherwise move all of a busy key's traffic
// into the database for good. Waiting for the whole line would not do either, because the key's
// deliveries would fill the broker's prefetch window and stop all other keys. So one delivery joins
// the line for every two letters that leave it.
//
// A line is moving from a letter's success until a failure, or until the next success is overdue.
// Any replica may take its letters, so the runner also looks up those that it has stored itself.
// countClosed tells how many of a key's given letters precede the first open one.
internal sealed class Pacing(Func<string, string[], CancellationToken, Task<int>> countClosed)
{
    private const int LettersPerDelivery = 2;
    private const int LookupSize = 100;

    // Nothing reports the end of a line that went idle, so after this many lines and ids, all are
    // forgotten. A line that still moves is found again at its next success.
    private const int MostRemembered = 20_000;

    // In addition to twice the time of the line's latest try.
    private static readonly TimeSpan Stall = TimeSpan.FromSeconds(2);
    private static readonly TimeSpan FirstPause = TimeSpan.FromMilliseconds(5);
    private static readonly TimeSpan LookupInterval = TimeSpan.FromMilliseconds(250);

    private readonly Lock gate = new();
    private readonly Dictionary<string, Line> lines = [];

    // Has a key once for each webhook in its lane.
    private readonly List<string> hurried = [];
    private int remembered;

    // For the first delivery of a lane.
    public async Task WaitAsync(string key, CancellationToken waiting)
    {
        var pause = FirstPause;
        while (LineWithoutCredit(key) is { } line)
        {
            bool needsLookup, isMoving;
            lock (gate)
                (needsLookup, isMoving) = (line.NeedsLookup, line.IsMoving);
            if (needsLookup)
                await LookUpAsync(key, line, waiting);
            else if (isMoving)
            {
                await Task.Delay(pause, waiting);
                pause = 2 * pause < LookupInterval ? 2 * pause : LookupInterval;
            }
            else
                return;
        }
    }

    // For a webhook, which waits in the lane behind the key's deliveries.
    public async Task HurryAsync(string key, Func<Task> receive)
    {
        lock (gate)
            hurried.Add(key);
        try
        {
            await receive();
        }
        finally
        {
            lock (gate)
                hurried.Remove(key);
        }
    }

    public void NoteJoined(string key, string id)
    {
        lock (gate)
        {
            var line = Remember(key);
            line.Ids.Add(id);
            line.Credit = Math.Max(0, line.Credit - LettersPerDelivery);
        }
    }

    // A delivery was tried directly. If it failed, its new line has yet to move.
    public void NoteNoLine(string key)
    {
        lock (gate)
            lines.Remove(key);
    }

    // Returns the function to call at the letter's end, with whether it has succeeded.
    public Action<bool> BeginTry(string key, string id)
    {
        var began = Stopwatch.GetTimestamp();
        Line line;
        lock (gate)
        {
            line = Remember(key);
            line.Running++;
        }
        return succeeded =>
        {
            lock (gate)
            {
                line.Running--;
                if (succeeded)
                {
                    line.TryTime = Stopwatch.GetElapsedTime(began);
                    line.Advance(id);
                }
                else
                    line.SinceMove.Reset();
            }
        };
    }

    private Line? LineWithoutCredit(string key)
    {
        lock (gate)
            return lines.GetValueOrDefault(key) is { Ids.Count: > 0, Credit: < LettersPerDelivery } line
                && !hurried.Contains(key) ? line : null;
    }

    private async Task LookUpAsync(string key, Line line, CancellationToken waiting)
    {
        string[] ids;
        lock (gate)
            ids = [.. line.Ids.Take(LookupSize)];
        var closed = await countClosed(key, ids, waiting);
        lock (gate)
        {
            line.SinceLookup.Restart();
            if (closed > 0 && line.Ids.Contains(ids[closed - 1]))
                line.Advance(ids[closed - 1]);
        }
    }

    private Line Remember(string key)
    {
        if (remembered == MostRemembered)
        {
            lines.Clear();
            remembered = 0;
        }
        remembered++;
        if (!lines.TryGetValue(key, out var line))
            lines[key] = line = new();
        return line;
    }

    private sealed class Line
    {
        // Of the open letters that deliveries have added.
        public List<string> Ids { get; } = [];

        // Letters that have left, and for which no delivery has joined yet.
        public int Credit { get; set; }

        // Tries in this process.
        public int Running { get; set; }

        public TimeSpan TryTime { get; set; }

        // Stopped until the first success, and after a failure.
        public Stopwatch SinceMove { get; } = new();

        public Stopwatch SinceLookup { get; } = Stopwatch.StartNew();

        public bool IsMoving => SinceMove.IsRunning && SinceMove.Elapsed < Stall + 2 * TryTime;

        public bool NeedsLookup => Running == 0 && SinceLookup.Elapsed >= LookupInterval;

        // If this process has not stored that letter, it counts as one from further ahead.
        public void Advance(string lastClosed)
        {
            var closed = Ids.IndexOf(lastClosed) + 1;
            Ids.RemoveRange(0, closed);
            Credit = Ids.Count > 0 ? Credit + Math.Max(1, closed) : 0;
            SinceMove.Restart();
        }
    }
}

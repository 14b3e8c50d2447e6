using System.Diagnostics;

namespace IdemInbox;

// Tells the loops whether they may begin work: always if they poll, and otherwise only while a call
// of RunDueAsync() keeps the process running for long enough. Thread-safe.
internal sealed class Deadlines(bool isPolling)
{
    private readonly List<Deadline> calls = [];

    public bool IsBetweenCalls => !isPolling && !Exists(_ => true);

    public bool Allow(TimeSpan work) => isPolling || Exists(call => call.HasTimeFor(work));

    // Whether another call is prepared to wait for the running work as long as this one would.
    public bool IsOutlasted(Deadline deadline) =>
        Exists(other => !other.IsClosed && other.EndsAfter(deadline));

    public void Add(Deadline deadline)
    {
        lock (calls)
        {
            deadline.IsClosed = false;
            calls.Add(deadline);
        }
    }

    // From now on, no work begins on this call's behalf. With the lock, a loop either sees this, or
    // the call sees that the loop is busy.
    public void Close(Deadline deadline)
    {
        lock (calls)
            deadline.IsClosed = true;
    }

    public void Remove(Deadline deadline)
    {
        lock (calls)
            calls.Remove(deadline);
    }

    private bool Exists(Predicate<Deadline> condition)
    {
        lock (calls)
            return calls.Exists(condition);
    }
}

// The time that one call of RunDueAsync() has.
internal sealed class Deadline(TimeSpan time)
{
    // To end and record work that has used all of its own time.
    public static readonly TimeSpan TimeToRecord = TimeSpan.FromSeconds(3);

    private static readonly TimeSpan TimeToReturn = TimeSpan.FromMilliseconds(250);

    private readonly Stopwatch running = Stopwatch.StartNew();

    public bool IsClosed { get; set; }

    public bool IsReached => Left <= TimeToReturn;

    public TimeSpan UntilReached => TimeSpan.FromTicks(Math.Max(0, (Left - TimeToReturn).Ticks));

    private TimeSpan Left => time - running.Elapsed;

    public bool HasTimeFor(TimeSpan work) => !IsClosed && LeavesTimeFor(work);

    // Unlike HasTimeFor(), this also holds after the loops have been closed.
    public bool LeavesTimeFor(TimeSpan work) => Left > work + TimeToRecord;

    public bool BeganWithTimeFor(TimeSpan work) => time > work + TimeToRecord;

    public bool EndsAfter(Deadline other) => Left > other.Left;
}

using System.Diagnostics;

namespace IdemInbox;

// The time in which a call may be repeated: the IdempotencyWindow less its last lease, because a call may
// take that long to arrive. The database gives the record's age, and the monotonic clock goes on from there.
internal readonly record struct EffectWindow(TimeSpan Left, long MeasuredAt)
{
    // The default value, for an effect or a record without a window, is never open.
    public bool IsOpen(TimeSpan after = default) => Left > after && Stopwatch.GetElapsedTime(MeasuredAt) < Left - after;
}

using System.Diagnostics;

namespace IdemInbox;

// Notices when an effect's failures fill a runner's slots, although other calls succeed. Thread-safe.
//
// The dispatcher then takes the effect over. It makes as many calls as there are slots, as it does for
// a failing effect, and also those that the slots no longer make. With 10 slots, that takes 225 seconds
// of failed calls that end within one period, such as twelve of 20 seconds.
internal sealed class Crowding(string effect, int slots, TimeSpan publishTimeout, RunnerLog log)
{
    private const double PeriodSeconds = 30, MarginSeconds = 5;

    // Of the slots' time. With a half, a runner that keeps up would lose its keys' order.
    private const double Share = 0.75;

    // The dispatcher hardly overlaps quicker calls, so the slots do those better.
    private const double SlowSeconds = 1;

    private readonly Lock gate = new();
    private readonly Stopwatch clock = Stopwatch.StartNew();
    private int waitingSlots;
    private long failures;      // since the last period without one
    private double lost;        // in this period
    private double failedAt, periodEnd, until;
    private double overdueAt = double.NegativeInfinity;

    public bool IsTakenOver { get; private set; }

    public int ExtraTurns
    {
        get
        {
            lock (gate)
                return IsTakenOver && Now < until ? Math.Max(0, slots - waitingSlots) : 0;
        }
    }

    private double Now => clock.Elapsed.TotalSeconds;

    // began: a Stopwatch timestamp.
    public void AddFailure(long began)
    {
        var seconds = Stopwatch.GetElapsedTime(began).TotalSeconds;
        if (seconds < SlowSeconds)
            return;
        lock (gate)
        {
            var now = Now;
            if (now - seconds > failedAt + PeriodSeconds)
                failures = 0;
            if (now > periodEnd)
                (periodEnd, lost) = (now + PeriodSeconds, 0);
            failedAt = now;
            failures++;
            lost += Math.Min(seconds, Math.Min(publishTimeout.TotalSeconds, PeriodSeconds));
            // With a takeover, more calls would be overdue at once, which makes a runner stuck.
            if (seconds >= publishTimeout.TotalSeconds)
                overdueAt = until = now;
            // A complete outage costs each slot one call, and is over at the first success.
            if (failures <= slots || lost <= slots * PeriodSeconds * Share)
                return;
            if (now > overdueAt + PeriodSeconds)
            {
                // By then, the next such failures will have ended.
                until = now + Math.Max(seconds, PeriodSeconds) + MarginSeconds;
                IsTakenOver = 2 * slots <= Room.MostInTurn;
            }
        }
        log.ReportOnce(RunnerEvent.EffectCrowdsSlots, effect);
    }

    // The extra turns must end first, or the slots' calls would come on top of them.
    public void HandBackIfOver(int turnsInUse)
    {
        lock (gate)
            if (Now >= until && turnsInUse <= slots)
                IsTakenOver = false;
    }

    public async Task<bool> WaitInSlotAsync(Task<bool> waiting)
    {
        Interlocked.Increment(ref waitingSlots);
        try
        {
            return await waiting;
        }
        finally
        {
            Interlocked.Decrement(ref waitingSlots);
        }
    }
}

using System.Diagnostics;

namespace IdemInbox;

// Warns when a runner's slots spend much of their time on an effect's failed or overdue calls. It only
// logs. Thread-safe.
//
// With 10 slots, that takes more than 300 seconds within a period, such as 16 calls of 20 seconds.
// A complete outage costs each slot one slow call, and then the dispatcher has the effect. No call
// counts for more than a slot's share, so that does not cause the warning.
internal sealed class Crowding(string effect, int slots, RunnerLog log)
{
    private static readonly TimeSpan Period = TimeSpan.FromSeconds(60);
    private static readonly TimeSpan SharePerSlot = TimeSpan.FromSeconds(30);

    private readonly Lock gate = new();
    private readonly Stopwatch sinceFirstFailure = new();
    private TimeSpan total;

    public void AddFailure(TimeSpan waited)
    {
        lock (gate)
        {
            if (!sinceFirstFailure.IsRunning || sinceFirstFailure.Elapsed >= Period)
            {
                sinceFirstFailure.Restart();
                total = TimeSpan.Zero;
            }
            total += waited < SharePerSlot ? waited : SharePerSlot;
            if (total <= slots * SharePerSlot)
                return;
        }
        log.ReportOnce(RunnerEvent.EffectCrowdsSlots, effect);
    }
}

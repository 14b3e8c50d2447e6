using System.Diagnostics.Metrics;

namespace IdemInbox;

// Keeps one sender's OutboxMetrics, and reports the same to the meter. Thread-safe.
internal sealed class Tally(string sender, IEnumerable<string> effects)
{
    private static readonly Counter<long> Publishes = InboxTrace.Meter.CreateCounter<long>(
        "idem_inbox.outbox.publishes", "{message}", "Publishes by consumer and outcome.");
    private static readonly Counter<long> EffectTries = InboxTrace.Meter.CreateCounter<long>(
        "idem_inbox.outbox.effects", "{message}", "Tries of effects by consumer, outcome and effect.");
    private static readonly Counter<long> Drops = InboxTrace.Meter.CreateCounter<long>(
        "idem_inbox.outbox.dropped", "{message}", "Published messages that no queue has taken.");
    private static readonly Counter<long> Parkings = InboxTrace.Meter.CreateCounter<long>(
        "idem_inbox.outbox.parked", "{message}", "Failed publishes and effects that are not tried again.");
    private static readonly Gauge<double> OldestUnsent = InboxTrace.Meter.CreateGauge<double>(
        "idem_inbox.outbox.oldest_unsent", "s", "The age of a consumer's oldest unsent message.");

    private readonly Lock gate = new();
    private readonly KeyValuePair<string, object?> consumer = new(InboxTrace.ConsumerTag, sender);
    private readonly Dictionary<string, OutboxCounts> byEffect =
        effects.ToDictionary(name => name, _ => default(OutboxCounts));
    private OutboxCounts publishing;
    private long dropped, parked;
    private double? oldestUnsentSeconds;

    public OutboxMetrics Snapshot()
    {
        lock (gate)
            return new(publishing, byEffect.ToDictionary(), dropped, oldestUnsentSeconds) { Parked = parked };
    }

    // effect: null for a publish.
    public void Count(string? effect, bool hasSucceeded)
    {
        OutboxCounts Next(OutboxCounts counts) => hasSucceeded
            ? counts with { Succeeded = counts.Succeeded + 1 }
            : counts with { Failed = counts.Failed + 1 };

        KeyValuePair<string, object?> outcome = new(InboxTrace.OutcomeTag, hasSucceeded ? "Succeeded" : "Failed");
        if (effect == null)
        {
            lock (gate)
                publishing = Next(publishing);
            Publishes.Add(1, consumer, outcome);
        }
        else
        {
            lock (gate)
                byEffect[effect] = Next(byEffect[effect]);
            EffectTries.Add(1, consumer, outcome, new("idem_inbox.effect", effect));
        }
    }

    public void CountDropped()
    {
        lock (gate)
            dropped++;
        Drops.Add(1, consumer);
    }

    public void CountParked()
    {
        lock (gate)
            parked++;
        Parkings.Add(1, consumer);
    }

    public void NoteOldestUnsent(double? seconds)
    {
        lock (gate)
            oldestUnsentSeconds = seconds;
        if (seconds != null)
            OldestUnsent.Record(seconds.Value, consumer);
    }
}

using System.Diagnostics;
using System.Runtime.CompilerServices;

namespace IdemInbox;

// An effect's concurrency and rate, shared by all runners and relays that have that effect.
// A place is reserved before its message is taken, so waiting for one is no try. Thread-safe.
//
// With PerSecond = 2, a call can begin when the last but one began a second ago. With 0.5, it can
// when the last one began two seconds ago. An attempt that has not got to its call counts as one
// that calls now, so that a slow database cannot bunch the calls.
//
// Dispatchers that were refused are served in order. Otherwise a busy one would reserve each place
// again as it frees it.
internal sealed class EffectLimit
{
    private const int DefaultConcurrency = 32;

    // A dispatcher that has not asked again for this long has stopped, or waits for its database.
    private static readonly TimeSpan WaitingTime = TimeSpan.FromSeconds(2);

    private static readonly ConditionalWeakTable<InboxEffect, EffectLimit> Shared = [];

    private readonly Lock gate = new();
    private readonly int callsPerWindow;
    private readonly double windowSeconds;
    private readonly HashSet<Lease> running = [], yetToCall = [];
    private readonly Queue<long> calls = [];

    // What wakes each waiting dispatcher, and when that last asked.
    private readonly OrderedDictionary<Action, long> waiting = [];
    private int reserved;

    private EffectLimit(InboxEffect effect)
    {
        Concurrency = effect.Concurrency ?? DefaultConcurrency;
        (callsPerWindow, windowSeconds) = effect.PerSecond is { } rate
            ? (Math.Max(1, (int)rate), Math.Max(1, 1 / rate))
            : (Concurrency, 0);
    }

    public int Concurrency { get; }

    // Infinite unless the rate is used up.
    public double SecondsUntilOpen
    {
        get
        {
            lock (gate)
                return windowSeconds > 0 && calls.Count >= callsPerWindow
                    ? windowSeconds - Stopwatch.GetElapsedTime(calls.Peek()).TotalSeconds : double.PositiveInfinity;
        }
    }

    public bool AreAllOverdue
    {
        get
        {
            lock (gate)
                return running.Count(lease => lease.IsOverdue) >= Concurrency;
        }
    }

    public static EffectLimit? Of(InboxEffect effect) =>
        effect.HasLimits ? Shared.GetValue(effect, _ => new(effect)) : null;

    // Before a take. Returns how many places it has got.
    public int Reserve(int wanted, Action wake)
    {
        lock (gate)
        {
            while (calls.TryPeek(out var began) && Stopwatch.GetElapsedTime(began).TotalSeconds >= windowSeconds)
                calls.Dequeue();
            var free = Math.Min(Concurrency - running.Count, callsPerWindow - calls.Count - yetToCall.Count);
            var count = Math.Min(wanted, free - reserved);
            while (waiting.Count > 0 && Stopwatch.GetElapsedTime(waiting.GetAt(0).Value) > WaitingTime)
                waiting.RemoveAt(0);
            waiting[wake] = Stopwatch.GetTimestamp();
            if (count <= 0)
                return 0;
            if (waiting.IndexOf(wake) > 0)
            {
                waiting.GetAt(0).Key();
                return 0;
            }
            waiting.RemoveAt(0);
            reserved += count;
            return count;
        }
    }

    public void EndTake(int count, List<Lease> taken)
    {
        lock (gate)
        {
            reserved -= count;
            running.UnionWith(taken);
            yetToCall.UnionWith(taken);
            if (taken.Count < count && waiting.Count > 0)
                waiting.GetAt(0).Key();
        }
    }

    public void NoteCall(Lease lease)
    {
        lock (gate)
        {
            yetToCall.Remove(lease);
            calls.Enqueue(Stopwatch.GetTimestamp());
        }
    }

    public void Release(Lease lease)
    {
        lock (gate)
        {
            running.Remove(lease);
            yetToCall.Remove(lease);
        }
    }
}

using System.Diagnostics;
using System.Runtime.CompilerServices;

namespace IdemInbox;

// An effect's concurrency and rate, shared by all runners and relays that have that effect.
// A place is reserved before its message is taken, so waiting for one is no try. Thread-safe.
//
// With PerSecond = 2, a call can begin when the last but one began a second ago. With 0.5, it can
// when the last one began two seconds ago. An attempt that has not got to its call counts as one
// that calls now, so that a slow database cannot bunch the calls.
internal sealed class EffectLimit
{
    private const int DefaultConcurrency = 32;

    private static readonly ConditionalWeakTable<InboxEffect, EffectLimit> Shared = [];

    private readonly Lock gate = new();
    private readonly int callsPerWindow;
    private readonly double windowSeconds;
    private readonly HashSet<Lease> running = [], yetToCall = [];
    private readonly Queue<long> calls = [];
    private int reserved;

    private EffectLimit(InboxEffect effect)
    {
        Concurrency = effect.Concurrency ?? DefaultConcurrency;
        (callsPerWindow, windowSeconds) = effect.PerSecond is { } rate
            ? (Math.Max(1, (int)rate), Math.Max(1, 1 / rate))
            : (Concurrency, 0);
    }

    public int Concurrency { get; }

    public static EffectLimit? Of(InboxEffect effect) =>
        effect.HasLimits ? Shared.GetValue(effect, _ => new(effect)) : null;

    // Before a take. Returns how many places it has got.
    public int Reserve(int wanted)
    {
        lock (gate)
        {
            while (calls.TryPeek(out var began) && Stopwatch.GetElapsedTime(began).TotalSeconds >= windowSeconds)
                calls.Dequeue();
            var free = Math.Min(Concurrency - running.Count, callsPerWindow - calls.Count - yetToCall.Count);
            var count = Math.Max(0, Math.Min(wanted, free - reserved));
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

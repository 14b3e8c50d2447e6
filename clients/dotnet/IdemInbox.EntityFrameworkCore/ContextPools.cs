using System.Diagnostics;
using System.Reflection;
using System.Runtime.CompilerServices;
using Microsoft.EntityFrameworkCore;
using Microsoft.EntityFrameworkCore.Diagnostics;
using Microsoft.EntityFrameworkCore.Infrastructure;
using Microsoft.EntityFrameworkCore.Internal;

#pragma warning disable EF1001 // EF Core has no public way to keep a context out of its pool.

namespace IdemInbox;

// A task that a failed handler has left behind still has its context. If a pool lent that context again, the
// task would write in another message's transaction, and the retry would repeat that write.
internal static class ContextPools
{
    private const BindingFlags Private = BindingFlags.Instance | BindingFlags.NonPublic;
    private const string Consequence = "a task that outlives its handler can write through a pooled context";

    private static readonly FieldInfo? LeaseOfContext = FieldOf<DbContextLease>(typeof(DbContext));
    private static readonly FieldInfo? PoolOfLease = FieldOf<IDbContextPool>(typeof(DbContextLease));
    private static readonly ConditionalWeakTable<object, ClosedPool> Pools = [];

    // The context is then disposed of as if there were no pool. Its session returns to Npgsql's pool.
    public static void Withdraw(DbContext context)
    {
        if (LeaseOfContext == null)
            EfCoreInternals.ReportUnsupported(context, Consequence);
        if (LeaseOfContext?.GetValue(context) is not DbContextLease { IsActive: true } lease)
            return;
        if (lease.IsStandalone)
            ((IDbContextPoolable)context).ClearLease();
        else if (PoolOfLease?.GetValue(lease) is { } pool && pool.GetType().GetField("_maxSize", Private) is { } capacity)
            Pools.GetValue(pool, _ => new(pool, capacity)).Until(context);
        else
            EfCoreInternals.ReportUnsupported(context, Consequence);
    }

    private static FieldInfo? FieldOf<T>(Type owner) => owner.GetFields(Private).FirstOrDefault(field => field.FieldType == typeof(T));

    // A scope returns its context with a copy of the lease, which ProcessAsync() cannot reach. But a full pool
    // disposes of what it gets back, so the pool has no capacity until it has done that to each withdrawn context.
    private sealed class ClosedPool(object pool, FieldInfo capacity) : IObserver<KeyValuePair<string, object?>>
    {
        private readonly object? usualCapacity = capacity.GetValue(pool);
        private readonly HashSet<DbContext> withdrawn = new(ReferenceEqualityComparer.Instance);
        private IDisposable? subscription;

        public void Until(DbContext context)
        {
            var events = context.GetService<DiagnosticSource>() as DiagnosticListener;
            lock (withdrawn)
            {
                withdrawn.Add(context);
                capacity.SetValue(pool, 0);
                subscription ??= events?.Subscribe(this, name => name == CoreEventId.ContextDisposed.Name);
            }
        }

        public void OnNext(KeyValuePair<string, object?> value)
        {
            if (value.Key != CoreEventId.ContextDisposed.Name || value.Value is not DbContextEventData { Context: { } context })
                return;
            lock (withdrawn)
            {
                if (!withdrawn.Remove(context) || withdrawn.Count > 0)
                    return;
                capacity.SetValue(pool, usualCapacity);
                subscription?.Dispose();
                subscription = null;
            }
        }

        public void OnCompleted()
        {
        }

        public void OnError(Exception error)
        {
        }
    }
}

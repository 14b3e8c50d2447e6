using System.Reflection;
using Microsoft.EntityFrameworkCore;
using Microsoft.EntityFrameworkCore.Internal;

#pragma warning disable EF1001 // EF Core has no public way to keep a context out of its pool.

namespace IdemInbox;

// A task that a failed handler has left behind still has its context. If a pool lent that context again, the
// task would write in another message's transaction, and the retry would repeat that write.
internal static class ContextPools
{
    private static readonly FieldInfo? OfContext = LeaseIn(typeof(DbContext));

    // The scope then disposes of the context, as if there were no pool. Its session returns to Npgsql's pool.
    public static void Withdraw(DbContext context, IServiceProvider scope)
    {
        if (OfContext?.GetValue(context) is not DbContextLease { IsActive: true } lease)
            return;
        if (!lease.IsStandalone)
        {
            // The scope has a copy of the lease, with which it would return the disposed context.
            var kind = typeof(IScopedDbContextLease<>).MakeGenericType(context.GetType());
            if (scope.GetService(kind) is not { } scoped || LeaseIn(scoped.GetType()) is not { } copy
                || copy.GetValue(scoped) is not DbContextLease held || held.Context != context)
                return;
            copy.SetValue(scoped, DbContextLease.InactiveLease);
        }
        ((IDbContextPoolable)context).ClearLease();
    }

    private static FieldInfo? LeaseIn(Type owner) => owner.GetFields(BindingFlags.Instance | BindingFlags.NonPublic)
        .FirstOrDefault(field => field.FieldType == typeof(DbContextLease));
}

using System.Collections.Concurrent;
using System.Data.Common;
using Microsoft.EntityFrameworkCore;
using Microsoft.EntityFrameworkCore.Diagnostics;

// Ignores an error just before the COMMIT of these contexts.
internal sealed class Spoiler : DbTransactionInterceptor
{
    public static ConcurrentDictionary<DbContext, bool> Contexts { get; } = [];

    public override async ValueTask<InterceptionResult> TransactionCommittingAsync(
        DbTransaction transaction, TransactionEventData eventData, InterceptionResult result,
        CancellationToken cancellationToken = default)
    {
        if (Contexts.TryRemove(eventData.Context!, out _))
        {
            Task failing = eventData.Context!.Database.ExecuteSqlRawAsync("SELECT 1 / 0", cancellationToken);
            await failing.ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        }
        return result;
    }
}

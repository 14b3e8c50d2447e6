using Microsoft.EntityFrameworkCore;
using Microsoft.EntityFrameworkCore.Diagnostics;
using Microsoft.EntityFrameworkCore.Infrastructure;
using Microsoft.EntityFrameworkCore.Storage;
using Npgsql;

namespace IdemInbox;

// A DbContext's transaction around a claim. If the work ends it, SaveChanges throws instead of committing
// changes without the claim. The inbox's statements bypass EF Core, so no query cache or command interceptor
// can answer or reroute them.
internal sealed class ContextTransaction : IAsyncDisposable
{
    private readonly DbContext context;
    private readonly IDbContextTransaction transaction;
    private IClaim? held;

    private ContextTransaction(DbContext context, IDbContextTransaction transaction)
    {
        (this.context, this.transaction) = (context, transaction);
        context.SavingChanges += OnSavingChanges;
    }

    private NpgsqlConnection Connection => (NpgsqlConnection)context.Database.GetDbConnection();

    public static async Task<ContextTransaction> BeginAsync(DbContext context, CancellationToken cancellation) =>
        new(context, await context.Database.BeginTransactionAsync(cancellation));

    public async Task<Outcome> ClaimAsync(IClaim claim, CancellationToken cancellation)
    {
        var outcome = await ClaimTransaction.ClaimAsync(Connection, claim, cancellation);
        held = outcome == Outcome.Claimed ? claim : null;
        return outcome;
    }

    public async Task SaveAsync(CancellationToken cancellation)
    {
        // Any error here rolls everything back, so a savepoint would only cost a round trip.
        var savepoints = context.Database.AutoSavepointsEnabled;
        context.Database.AutoSavepointsEnabled = false;
        try
        {
            await context.SaveChangesAsync(cancellation);
        }
        finally
        {
            context.Database.AutoSavepointsEnabled = savepoints;
        }
    }

    public async Task CommitAsync(CancellationToken cancellation)
    {
        if (held != null)
        {
            // COMMIT shares the round trip, unless an interceptor expects to see it.
            var direct = context.GetService<IInterceptors>().Aggregate<IDbTransactionInterceptor>() == null;
            await ClaimTransaction.FinishAsync(Connection, held.Schema, commit: direct, cancellation);
            if (direct)
                return;
        }
        // TransactionCommitted interceptors may save changes of their own.
        context.SavingChanges -= OnSavingChanges;
        await transaction.CommitAsync(cancellation);
    }

    public ValueTask DisposeAsync()
    {
        context.SavingChanges -= OnSavingChanges;
        return transaction.DisposeAsync();
    }

    private void OnSavingChanges(object? sender, SavingChangesEventArgs arguments)
    {
        if (context.Database.CurrentTransaction != transaction)
            throw ClaimTransaction.Ended();
        ClaimTransaction.EnsureOpen(transaction.GetDbTransaction());
    }
}

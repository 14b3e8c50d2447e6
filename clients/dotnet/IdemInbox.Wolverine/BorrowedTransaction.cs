using System.Data.Common;
using Microsoft.EntityFrameworkCore;
using Microsoft.EntityFrameworkCore.Infrastructure;
using Microsoft.EntityFrameworkCore.Storage;
using Npgsql;

namespace IdemInbox;

// Moves a DbContext into a savepoint of another context's transaction, and back, since it may be pooled.
internal sealed class BorrowedTransaction(DbContext context) : IAsyncDisposable
{
    private readonly DbConnection ownConnection = (DbConnection)((ICloneable)context.Database.GetDbConnection()).Clone();
    private readonly AutoTransactionBehavior ownBehavior = context.Database.AutoTransactionBehavior;
    private readonly SavepointTransactions? savepoints = context.GetService<IDbContextTransactionManager>() as SavepointTransactions;
    private Savepoint? savepoint;

    // Tenants may have databases of their own.
    public static bool CanShare(DbContext lender, DbContext borrower) =>
        lender.Database.CurrentTransaction != null && Target(lender) == Target(borrower);

    public async Task BeginAsync(DbContext lender, CancellationToken cancellation)
    {
        var transaction = lender.Database.CurrentTransaction!.GetDbTransaction();
        savepoint = new Savepoint(transaction).Begin();
        context.Database.SetDbConnection(transaction.Connection);
        var shared = await context.Database.UseTransactionAsync(transaction, cancellation);
        savepoints?.NestIn(shared);
    }

    // Wolverine's EF Core middleware commits any transaction that it finds. The connection stays in it.
    public async Task HideAsync()
    {
        if (savepoints != null)
            await savepoints.EndWorkAsync();
        context.Database.AutoTransactionBehavior = AutoTransactionBehavior.Never;
        if (context.Database.CurrentTransaction is { } wrapper)
            await wrapper.DisposeAsync();
    }

    public async Task CommitAsync(CancellationToken cancellation)
    {
        await context.SaveChangesAsync(cancellation);
        await savepoint!.CommitAsync(cancellation);
    }

    public async ValueTask DisposeAsync()
    {
        try
        {
            await HideAsync();
            if (savepoint != null)
                await savepoint.DisposeAsync();
        }
        finally
        {
            context.Database.AutoTransactionBehavior = ownBehavior;
            context.Database.SetDbConnection(ownConnection, contextOwnsConnection: true);
        }
    }

    private static (string?, int, string?, string?, string?) Target(DbContext database)
    {
        var settings = new NpgsqlConnectionStringBuilder(database.Database.GetDbConnection().ConnectionString);
        return (settings.Host, settings.Port, settings.Database, settings.Username, settings.SearchPath);
    }
}

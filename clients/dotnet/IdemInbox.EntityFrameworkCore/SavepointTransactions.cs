using System.Data;
using System.Data.Common;
using Microsoft.EntityFrameworkCore;
using Microsoft.EntityFrameworkCore.Infrastructure;
using Microsoft.EntityFrameworkCore.Storage;
using Microsoft.Extensions.Logging;

namespace IdemInbox;

// Stands between DbContext.Database and the connection. Under a claim, a transaction becomes a savepoint.
internal sealed partial class SavepointTransactions(IRelationalConnection connection, ICurrentDbContext current, ILoggerFactory logs)
    : IRelationalTransactionManager, ITransactionEnlistmentManager
{
    private readonly AbandonedChanges rolledBack = new(current.Context);
    private IDbContextTransaction? claimed;
    private Savepoint? latest;

    public IDbContextTransaction? CurrentTransaction => Open ?? connection.CurrentTransaction;

    public System.Transactions.Transaction? EnlistedTransaction => Enlistment.EnlistedTransaction;

    public System.Transactions.Transaction? CurrentAmbientTransaction => Enlistment.CurrentAmbientTransaction;

    private Savepoint? Open => latest is { IsOpen: true } ? latest : null;

    private ITransactionEnlistmentManager Enlistment => (ITransactionEnlistmentManager)connection;

    public void NestIn(IDbContextTransaction? transaction)
    {
        (claimed, latest) = (transaction, null);
        rolledBack.Clear();
        current.Context.SavedChanges -= OnSaved;
        if (transaction != null)
            current.Context.SavedChanges += OnSaved;
    }

    // Leaves nothing of a transaction that was not committed, in the database or in the change tracker.
    public async ValueTask EndWorkAsync()
    {
        if (Open is { } savepoint)
            await savepoint.DisposeAsync();
        if (rolledBack.Discard() is > 0 and var count && logs.CreateLogger(nameof(IdemInbox)) is var log)
            LogDiscarded(log, count);
    }

    public IDbContextTransaction BeginTransaction() => BeginTransaction(IsolationLevel.Unspecified);

    public IDbContextTransaction BeginTransaction(IsolationLevel isolationLevel)
    {
        if (Nest(isolationLevel) is { } savepoint)
            return savepoint;
        HandOverAsync().GetAwaiter().GetResult();
        return connection.BeginTransaction(isolationLevel);
    }

    public Task<IDbContextTransaction> BeginTransactionAsync(
        CancellationToken cancellationToken = default) =>
        BeginTransactionAsync(IsolationLevel.Unspecified, cancellationToken);

    public async Task<IDbContextTransaction> BeginTransactionAsync(
        IsolationLevel isolationLevel, CancellationToken cancellationToken = default)
    {
        if (Nest(isolationLevel) is { } savepoint)
            return savepoint;
        await HandOverAsync();
        return await connection.BeginTransactionAsync(isolationLevel, cancellationToken);
    }

    public void CommitTransaction()
    {
        if (Open is { } savepoint)
            savepoint.Commit();
        else
            connection.CommitTransaction();
    }

    public Task CommitTransactionAsync(CancellationToken cancellationToken = default) =>
        Open?.CommitAsync(cancellationToken) ?? connection.CommitTransactionAsync(cancellationToken);

    public void RollbackTransaction()
    {
        if (Open is { } savepoint)
            savepoint.Rollback();
        else
            connection.RollbackTransaction();
    }

    public Task RollbackTransactionAsync(CancellationToken cancellationToken = default) =>
        Open?.RollbackAsync(cancellationToken) ?? connection.RollbackTransactionAsync(cancellationToken);

    public IDbContextTransaction? UseTransaction(DbTransaction? transaction) => connection.UseTransaction(transaction);

    public IDbContextTransaction? UseTransaction(DbTransaction? transaction, Guid transactionId) =>
        connection.UseTransaction(transaction, transactionId);

    public Task<IDbContextTransaction?> UseTransactionAsync(DbTransaction? transaction, CancellationToken cancellationToken = default) =>
        connection.UseTransactionAsync(transaction, cancellationToken);

    public Task<IDbContextTransaction?> UseTransactionAsync(
        DbTransaction? transaction, Guid transactionId, CancellationToken cancellationToken = default) =>
        connection.UseTransactionAsync(transaction, transactionId, cancellationToken);

    public void EnlistTransaction(System.Transactions.Transaction? transaction) => Enlistment.EnlistTransaction(transaction);

    public void ResetState()
    {
        NestIn(null);
        connection.ResetState();
    }

    public Task ResetStateAsync(CancellationToken cancellationToken = default)
    {
        NestIn(null);
        return connection.ResetStateAsync(cancellationToken);
    }

    // Null leaves it to EF Core, which refuses a transaction inside another.
    private Savepoint? Nest(IsolationLevel level)
    {
        if (claimed == null || claimed != connection.CurrentTransaction || Open != null)
            return null;
        var outer = claimed.GetDbTransaction();
        if (level > outer.IsolationLevel)
            return endClaim != null ? null : throw new InvalidOperationException(
                $"The claim's transaction is {outer.IsolationLevel}; a savepoint cannot be {level}.");
        var pending = rolledBack.Pending();
        return latest = new Savepoint(outer, () => rolledBack.AbandonSince(pending)).Begin();
    }

    private void OnSaved(object? sender, SavedChangesEventArgs arguments) => rolledBack.Clear();

    [LoggerMessage(LogLevel.Information, "Changes to {Count} entities were not saved, because the handler rolled their transaction back")]
    private static partial void LogDiscarded(ILogger log, int count);
}

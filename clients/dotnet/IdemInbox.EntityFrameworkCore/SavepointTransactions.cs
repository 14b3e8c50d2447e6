using System.Data;
using System.Data.Common;
using Microsoft.EntityFrameworkCore.Storage;

namespace IdemInbox;

// Stands between DbContext.Database and the connection. Under a claim, a transaction becomes a savepoint.
internal sealed class SavepointTransactions(IRelationalConnection connection)
    : IRelationalTransactionManager, ITransactionEnlistmentManager
{
    private IDbContextTransaction? claimed;
    private Savepoint? latest;

    public IDbContextTransaction? CurrentTransaction => Open ?? connection.CurrentTransaction;

    public System.Transactions.Transaction? EnlistedTransaction => Enlistment.EnlistedTransaction;

    public System.Transactions.Transaction? CurrentAmbientTransaction => Enlistment.CurrentAmbientTransaction;

    private Savepoint? Open => latest is { IsOpen: true } ? latest : null;

    private ITransactionEnlistmentManager Enlistment => (ITransactionEnlistmentManager)connection;

    public void NestIn(IDbContextTransaction? transaction) => (claimed, latest) = (transaction, null);

    public ValueTask RollBackOpenAsync() => Open?.DisposeAsync() ?? default;

    public IDbContextTransaction BeginTransaction() => Nest(IsolationLevel.Unspecified) ?? connection.BeginTransaction();

    public IDbContextTransaction BeginTransaction(IsolationLevel isolationLevel) =>
        Nest(isolationLevel) ?? connection.BeginTransaction(isolationLevel);

    public async Task<IDbContextTransaction> BeginTransactionAsync(CancellationToken cancellationToken = default) =>
        Nest(IsolationLevel.Unspecified) ?? await connection.BeginTransactionAsync(cancellationToken);

    public async Task<IDbContextTransaction> BeginTransactionAsync(
        IsolationLevel isolationLevel, CancellationToken cancellationToken = default) =>
        Nest(isolationLevel) ?? await connection.BeginTransactionAsync(isolationLevel, cancellationToken);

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
            throw new InvalidOperationException($"The claim's transaction is {outer.IsolationLevel}; a savepoint cannot be {level}.");
        return latest = new Savepoint(outer).Begin();
    }
}

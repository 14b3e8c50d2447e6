using System.Data.Common;
using Microsoft.EntityFrameworkCore.Infrastructure;
using Microsoft.EntityFrameworkCore.Storage;

namespace IdemInbox;

// A savepoint that behaves like a transaction: it rolls back unless it is committed.
internal sealed class Savepoint(DbTransaction outer, Action? rolledBack = null) : IDbContextTransaction, IInfrastructure<DbTransaction>
{
    private readonly DbConnection? connection = outer.Connection;

    public Guid TransactionId { get; } = Guid.NewGuid();

    public bool IsOpen { get; private set; }

    public DbTransaction Instance => outer;

    public bool SupportsSavepoints => true;

    private string Name => $"idem_inbox_{TransactionId:N}";

    // Npgsql sends SAVEPOINT with the next command, so this does no I/O.
    public Savepoint Begin()
    {
        outer.Save(Name);
        IsOpen = true;
        return this;
    }

    public void Commit()
    {
        outer.Release(Name);
        IsOpen = false;
    }

    public async Task CommitAsync(CancellationToken cancellationToken = default)
    {
        await outer.ReleaseAsync(Name, cancellationToken);
        IsOpen = false;
    }

    public void Rollback()
    {
        outer.Rollback(Name);
        Commit();
        rolledBack?.Invoke();
    }

    public async Task RollbackAsync(CancellationToken cancellationToken = default)
    {
        await outer.RollbackAsync(Name, cancellationToken);
        await CommitAsync(cancellationToken);
        rolledBack?.Invoke();
    }

    public void Dispose()
    {
        if (MustRollBack())
            Rollback();
    }

    public ValueTask DisposeAsync() => MustRollBack() ? new(RollbackAsync()) : default;

    public void CreateSavepoint(string name) => outer.Save(name);

    public Task CreateSavepointAsync(string name, CancellationToken cancellationToken = default) =>
        outer.SaveAsync(name, cancellationToken);

    public void RollbackToSavepoint(string name) => outer.Rollback(name);

    public Task RollbackToSavepointAsync(string name, CancellationToken cancellationToken = default) =>
        outer.RollbackAsync(name, cancellationToken);

    public void ReleaseSavepoint(string name) => outer.Release(name);

    public Task ReleaseSavepointAsync(string name, CancellationToken cancellationToken = default) =>
        outer.ReleaseAsync(name, cancellationToken);

    // After a lost connection, an error here would hide the first one.
    private bool MustRollBack() => IsOpen && connection?.State == System.Data.ConnectionState.Open && outer.IsOn(connection);
}

using System.Reflection;
using Microsoft.Extensions.DependencyInjection;
using Npgsql;

namespace IdemInbox;

// Claims on the connection, calls handle for each new message, and returns a claim that it holds, if any.
internal delegate Task<IClaim?> ConsumerTransaction(NpgsqlConnection connection, Func<PendingMessage, Task> handle);

// From a driver whose handler works only with one message in a transaction. No message has failed.
internal sealed class BatchRefusedException(string reason) : Exception(reason);

// The connections and the handler of a consumer or a runner: with Npgsql here, and with a DbContext
// in the EF Core package.
internal interface IDriver
{
    string ConnectionString { get; }

    // The user's own code, by which two runners' handlers are compared.
    MethodInfo HandlerMethod { get; }

    // For a runner or a relay, before its first call. A driver may ignore it.
    void KeepConnections()
    {
    }

    Task<T> UseAsync<T>(Func<NpgsqlConnection, Task<T>> use, CancellationToken cancellation);

    Task CommitAsync(ConsumerTransaction work, CancellationToken cancellation);
}

internal sealed class DataSourceDriver : IDriver
{
    private readonly NpgsqlDataSource database;
    private readonly InboxHandler handler;
    private readonly IServiceProvider? services;
    private KeptConnections? kept;

    public DataSourceDriver(
        NpgsqlDataSource database, InboxHandler handler, IServiceProvider? services)
    {
        ArgumentNullException.ThrowIfNull(database);
        ArgumentNullException.ThrowIfNull(handler);
        (this.database, this.handler, this.services) = (database, handler, services);
        HandlerMethod = handler.Method;
    }

    public string ConnectionString => database.ConnectionString;

    public MethodInfo HandlerMethod { get; init; }

    public static Func<IServiceProvider, IDriver> From(InboxHandler handler)
    {
        ArgumentNullException.ThrowIfNull(handler);
        return provider => new DataSourceDriver(
            provider.GetRequiredService<NpgsqlDataSource>(), handler, provider);
    }

    public void KeepConnections() => kept = new(database);

    public Task<T> UseAsync<T>(Func<NpgsqlConnection, Task<T>> use, CancellationToken cancellation) =>
        BorrowAsync(use, needsReset: false, cancellation);

    public async Task CommitAsync(ConsumerTransaction work, CancellationToken cancellation)
    {
        await using var scope = services?.CreateAsyncScope();
        await BorrowAsync(async connection =>
        {
            var transaction = await connection.BeginTransactionAsync(cancellation);
            await using var lent = new LentTransaction(connection, transaction);
            var held = await work(connection, async pending =>
            {
                await lent.RunAsync(pending, () => handler(new(pending, lent, scope?.ServiceProvider), cancellation), cancellation);
                lent.EnsureOpen();
            });
            await (held != null
                ? FinishCursor.RunAsync(connection, commit: true, cancellation, held.IsPrepared, lent.IsGuarded)
                : CommitTimer.CommitAsync(transaction, cancellation));   // keeps the record of a mismatch
            return held;
        }, needsReset: true, cancellation);
    }

    private async Task<T> BorrowAsync<T>(Func<NpgsqlConnection, Task<T>> use, bool needsReset, CancellationToken cancellation)
    {
        if (kept != null)
            return await kept.UseAsync(use, needsReset, cancellation);
        await using var connection = await database.OpenConnectionAsync(cancellation);
        return await use(connection);
    }
}

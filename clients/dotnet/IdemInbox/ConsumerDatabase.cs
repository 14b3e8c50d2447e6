using Microsoft.Extensions.DependencyInjection;
using Npgsql;

namespace IdemInbox;

// Claims on the connection, calls handle for each new message, and returns a claim that it holds, if any.
internal delegate Task<IClaim?> ConsumerTransaction(NpgsqlConnection connection, Func<PendingMessage, Task> handle);

// An InboxConsumer's connections and handler: with Npgsql here, and with a DbContext in the EF Core package.
internal interface IConsumerDatabase
{
    Task<T> UseAsync<T>(Func<NpgsqlConnection, Task<T>> use, CancellationToken cancellation);

    Task CommitAsync(ConsumerTransaction work, CancellationToken cancellation);
}

internal sealed class ConsumerDataSource(NpgsqlDataSource database, InboxHandler handler, IServiceProvider? services) : IConsumerDatabase
{
    public async Task<T> UseAsync<T>(Func<NpgsqlConnection, Task<T>> use, CancellationToken cancellation)
    {
        await using var connection = await database.OpenConnectionAsync(cancellation);
        return await use(connection);
    }

    public async Task CommitAsync(ConsumerTransaction work, CancellationToken cancellation)
    {
        await using var scope = services?.CreateAsyncScope();
        await using var connection = await database.OpenConnectionAsync(cancellation);
        await using var transaction = await connection.BeginTransactionAsync(cancellation);
        var held = await work(connection, async pending =>
        {
            await handler(new(pending, connection, scope?.ServiceProvider), cancellation);
            ClaimTransaction.EnsureOpen(transaction);
        });
        await (held != null
            ? FinishCursor.RunAsync(connection, commit: true, cancellation)
            : transaction.CommitAsync(cancellation));   // keeps the record of a mismatch
    }
}

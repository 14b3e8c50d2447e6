using Npgsql;

namespace IdemInbox;

// Statements on a borrowed connection. They must use the given token, which carries any time limit.
internal delegate Task<T> DatabaseWork<T>(NpgsqlConnection connection, CancellationToken token);

// Reads a batch's results, beginning with those of its first statement.
internal delegate Task<T> BatchReader<T>(NpgsqlDataReader results, CancellationToken token);

// How the letter store and the outbox reach the database. The work must be safe to repeat.
internal interface ITransactions
{
    Task<T> UseAsync<T>(DatabaseWork<T> work, CancellationToken cancellation);

    // Runs the work in a READ COMMITTED transaction.
    Task<T> CommitAsync<T>(DatabaseWork<T> work, CancellationToken cancellation) =>
        UseAsync((connection, token) =>
            connection.InTransactionAsync(() => work(connection, token), token), cancellation);
}

// For an InboxConsumer, which leaves time limits to Npgsql.
internal sealed class UntimedTransactions(IDriver driver) : ITransactions
{
    public Task<T> UseAsync<T>(DatabaseWork<T> work, CancellationToken cancellation) =>
        driver.UseAsync(connection => work(connection, cancellation), cancellation);
}

// For a caller that already has a connection.
internal sealed class HeldConnection(NpgsqlConnection connection) : ITransactions
{
    public Task<T> UseAsync<T>(DatabaseWork<T> work, CancellationToken cancellation) =>
        work(connection, cancellation);
}

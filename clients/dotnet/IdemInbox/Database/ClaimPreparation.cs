using Npgsql;

namespace IdemInbox;

// Prepares a runner's claims on the connections that lead straight to the server. Thread-safe.
//
// That saves more than their own planning. Npgsql resets a connection that has no prepared
// statement with DISCARD ALL, after which the inbox's PL/pgSQL plans every query again.
//
// A pooler may switch sessions between transactions. It is recognized by the process id that it
// makes up, so a connection's first claim is never prepared.
internal sealed class ClaimPreparation(NpgsqlConnectionStringBuilder pool)
{
    private readonly RecentKeys<int> directProcessIds = new(capacity: 1000);
    private volatile bool isOff = pool is { Multiplexing: true } or { Pooling: false };

    public Task PrepareAsync(NpgsqlBatch claim, CancellationToken cancellation) =>
        !isOff && directProcessIds.Contains(claim.Connection!.ProcessID)
            ? claim.PrepareAsync(cancellation)
            : Task.CompletedTask;

    public void NoteBackend(NpgsqlConnection connection, int pid)
    {
        if (!isOff && connection.ProcessID == pid)
            directProcessIds.Add(pid);
    }

    // Npgsql does not notice when the application itself runs DISCARD ALL or DEALLOCATE ALL.
    public void NoteError(PostgresException error)
    {
        if (error.SqlState == PostgresErrorCodes.InvalidSqlStatementName)
            isOff = true;
    }
}

using System.Data.Common;
using Npgsql;

namespace IdemInbox;

// Tells whether a commit's success can be believed. Start it just before the command that commits.
//
// Npgsql cancels a command at its timeout, or when its token is cancelled. If the command was waiting for the
// synchronous standby, the server reports success, with a warning that client_min_messages can hide. A failover
// could still undo that commit, so its message must not be acknowledged.
internal readonly struct CommitTimer(int timeoutSeconds, CancellationToken cancellation)
{
    // Npgsql's timer may fire a clock tick early.
    private const int ClockSlackMs = 50;

    private readonly long? deadline = timeoutSeconds > 0 ? Environment.TickCount64 + 1000L * timeoutSeconds - ClockSlackMs : null;

    public bool HasRunOut => Environment.TickCount64 >= deadline;

    public static async Task CommitAsync(DbTransaction transaction, CancellationToken cancellation)
    {
        var timer = new CommitTimer(((NpgsqlConnection)transaction.Connection!).CommandTimeout, cancellation);
        await transaction.CommitAsync(cancellation);
        timer.Check();
    }

    // For a single statement outside a transaction.
    public static async Task<object?> AutocommitAsync(
        NpgsqlConnection connection, string sql, NpgsqlParameter[] parameters, CancellationToken cancellation)
    {
        var timer = new CommitTimer(connection.CommandTimeout, cancellation);
        var result = await connection.ScalarAsync(sql, parameters, cancellation);
        timer.Check();
        return result;
    }

    // Throws what Npgsql throws for any other command that it has cancelled.
    public void Check()
    {
        cancellation.ThrowIfCancellationRequested();
        if (HasRunOut)
            throw new NpgsqlException(
                "The commit outlasted Command Timeout, so the synchronous standby may lack it. Have the message delivered again.",
                new TimeoutException());
    }
}

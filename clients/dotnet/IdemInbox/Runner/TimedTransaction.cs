using System.Data;
using Npgsql;

namespace IdemInbox;

// One transaction of a runner: the claim, the handler within its time limit, and the commit.
//
// At the limit, the handler's token is cancelled, and normally its exception rolls everything back.
// A handler that ignores the token cannot be stopped, so it is left running without a transaction:
// its backend is terminated, its connection is closed, and that connection refuses to reopen, as
// Dapper and EF Core would otherwise do. If the whole process is frozen, serverLimits end it.
internal sealed class TimedTransaction(
    IConsumerDatabase database, PendingMessage pending, InboxRunnerOptions options,
    string[] serverLimits, ClaimPreparation preparation)
{
    private static readonly TimeSpan TimeToReact = TimeSpan.FromSeconds(1);
    private static readonly TimeSpan TimeToTerminate = TimeSpan.FromSeconds(3);

    private readonly Lock gate = new();

    // As the server knows them; behind a pooler, the connection's ProcessID is made up.
    private (int Pid, uint Xid)? backend;

    // Set while the handler runs. Afterwards, a pooled DbContext may use it for another message.
    private NpgsqlConnection? lent;
    private Task closing = Task.CompletedTask;

    // Sets pending.Outcome. Throws what failed, or a TimeoutException.
    public async Task RunAsync(CancellationToken abort)
    {
        // The handler has a token of its own, so that its callbacks cannot delay this method.
        using var limit = CancellationTokenSource.CreateLinkedTokenSource(abort);
        using var interrupt = new CancellationTokenSource();
        var token = interrupt.Token;
        var running = Task.Run(() => database.CommitAsync(
            (connection, handle) => WorkAsync(connection, handle, limit, token), token), abort);
        if (!await running.EndsWithinAsync(Timeout.InfiniteTimeSpan, limit.Token))
        {
            var stopped = Task.WhenAll(interrupt.CancelAsync(), running);
            if (!await stopped.EndsWithinAsync(TimeToReact, CancellationToken.None))
                await AbandonAsync(running);
        }
        if (limit.IsCancellationRequested && !running.IsCompletedSuccessfully)
        {
            abort.ThrowIfCancellationRequested();
            throw new TimeoutException(
                $"The handler passed its time limit of {options.TimeLimit}.");
        }
        await running;
    }

    private static void RefuseToReopen(object sender, StateChangeEventArgs change)
    {
        if (change.CurrentState == ConnectionState.Open)
            throw new NpgsqlException("The connection that held the message's claim was closed.");
    }

    private async Task<IClaim?> WorkAsync(
        NpgsqlConnection connection, Func<PendingMessage, Task> handle,
        CancellationTokenSource limit, CancellationToken cancellation)
    {
        pending.Outcome = await ClaimAsync(connection, cancellation);
        if (pending.Outcome != Outcome.Claimed)
            return null;
        limit.CancelAfter(options.TimeLimit);
        connection.StateChange += RefuseToReopen;
        lock (gate)
            lent = connection;
        try
        {
            await handle(pending);
            cancellation.ThrowIfCancellationRequested();
            return pending;
        }
        catch (Exception error) when (
            ClaimTransaction.WasEnded(error) && connection.FullState == ConnectionState.Broken)
        {
            // Unlike a handler's own COMMIT or ROLLBACK, this is worth another try.
            throw new NpgsqlException("The connection was lost while the handler ran.");
        }
        finally
        {
            lock (gate)
                lent = null;
            await closing.ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
            connection.StateChange -= RefuseToReopen;
        }
    }

    private async Task<Outcome> ClaimAsync(
        NpgsqlConnection connection, CancellationToken cancellation)
    {
        var (call, parameters) = pending.ToCall(strict: false);
        await using var batch = ClaimTransaction.Batch(connection, pending,
            $"{call}::text, pg_backend_pid(), pg_current_xact_id_if_assigned()::xid", parameters,
            willFinish: true);
        foreach (var statement in serverLimits)
            batch.Add(statement);
        // Another runner may hold the message until its own limit.
        batch.Timeout = connection.TimeoutAfter(options.ServerLimit);
        try
        {
            await preparation.PrepareAsync(batch, cancellation);
            return await ClaimTransaction.ReadAsync(batch, row =>
            {
                var pid = row.GetInt32(1);
                preparation.NoteBackend(connection, pid);
                backend = row.IsDBNull(2) ? null : (pid, row.GetFieldValue<uint>(2));
                return Sql.ToOutcome(row[0]);
            }, cancellation);
        }
        catch (PostgresException error)
        {
            preparation.NoteError(error);
            throw;
        }
    }

    private async Task AbandonAsync(Task running)
    {
        using var timeout = new CancellationTokenSource(TimeToTerminate);
        await TerminateAsync(timeout.Token).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);

        // A query in progress now fails and closes the connection. Closing it from here at the same
        // time would not be thread-safe.
        await running.EndsWithinAsync(TimeToReact / 4, CancellationToken.None);
        lock (gate)
            if (lent is { } connection && !connection.FullState.HasFlag(ConnectionState.Executing))
                closing = Task.Run(connection.CloseAsync, CancellationToken.None);
        await closing.EndsWithinAsync(TimeToReact, CancellationToken.None);
    }

    // The transaction id makes sure that the backend has not moved on to other work. Only the role
    // that logged in may terminate it.
    private async Task TerminateAsync(CancellationToken cancellation)
    {
        if (backend is not var (pid, xid))
            return;
        await database.UseAsync(async connection =>
        {
            await using var batch = connection.CreateBatch();
            batch.Add("SELECT set_config('role', 'none', true)").Add(
                "SELECT pg_terminate_backend(pid) FROM pg_stat_activity " +
                "WHERE pid = $1 AND backend_xid::text = $2", Sql.Value(pid), Sql.Text($"{xid}"));
            return await batch.ExecuteNonQueryAsync(cancellation);
        }, cancellation);
    }
}

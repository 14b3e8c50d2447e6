using System.Data;
using Npgsql;

namespace IdemInbox;

// One transaction of a runner: the claim, the handler within its time limit, and the commit.
//
// At the limit, the handler's token is cancelled, and normally its exception rolls everything back.
// A handler that ignores the token cannot be stopped, so it is left running without a transaction:
// its backend is terminated, its connection is closed, and that connection refuses to reopen, as
// Dapper and EF Core would otherwise do. If the whole process is frozen, the server ends it.
internal sealed class HandlerTransaction(Service service, PendingMessage pending)
{
    private static readonly TimeSpan TimeToClose = TimeSpan.FromSeconds(1);
    private static readonly TimeSpan TimeToTerminate = TimeSpan.FromSeconds(3);

    private readonly Lock gate = new();

    // As the server knows them; behind a pooler, the connection's ProcessID is made up.
    private (int Pid, uint Xid)? backend;

    // Set while the handler runs. Afterwards, a pooled DbContext may use it for another message.
    private NpgsqlConnection? lent;
    private Task closing = Task.CompletedTask;
    private readonly TaskCompletionSource handlerEnded = new();

    // Work that was given up may still set these, so they are kept apart from the message.
    private Outcome? outcome;
    private TimedCall? latestCall;

    // Sets pending.Outcome, to null if the claim failed. Throws what failed, or a TimeoutException.
    public async Task RunAsync(CancellationToken abort)
    {
        try
        {
            await service.Transactions.ProcessAsync(this, abort);
            pending.Outcome = outcome;
        }
        catch
        {
            pending.Outcome = latestCall is { HasRunHandler: true } ? Outcome.Claimed : null;
            if (latestCall is { WasDisconnected: true })
                await AbandonAsync();
            if (latestCall is { HasRunHandler: true } && !handlerEnded.Task.IsCompleted)
                service.Health.NoteAbandoned(handlerEnded.Task);
            throw;
        }
    }

    // The part between BEGIN and COMMIT. Returns the claim if it holds one.
    public async Task<IClaim?> WorkAsync(TimedCall call, Func<PendingMessage, Task> handle)
    {
        latestCall = call;
        outcome = await ClaimAsync(call.Connection!, call.Token);
        service.Health.CallSucceeded(pending);
        if (outcome == Outcome.Claimed)
        {
            await RunHandlerAsync(call, handle);
            return pending;
        }
        // The first copy's commit may not have reached the standby.
        if (outcome == Outcome.Duplicate && service.Inbox.AwaitsStandby)
            await call.Connection!.ScalarAsync(Transactions.AwaitStandby, [], call.Token);
        return null;
    }

    private static void RefuseToReopen(object sender, StateChangeEventArgs change)
    {
        if (change.CurrentState != ConnectionState.Open)
            return;
        OutageGuard.UndoOpen((NpgsqlConnection)sender);
        throw new NpgsqlException("The connection that held the message's claim was closed.");
    }

    private async Task RunHandlerAsync(TimedCall call, Func<PendingMessage, Task> handle)
    {
        var connection = call.Connection!;
        var isSendPrepared = await service.Sending.PrepareAsync(connection, call.Token);
        call.BeforeHandler(service.Options.TimeLimit);
        connection.StateChange += RefuseToReopen;
        lock (gate)
            lent = connection;
        try
        {
            pending.Handler = new(service, pending.Message.Id, isSendPrepared) { Sent = pending.IsTest ? [] : null };
            await handle(pending);
        }
        catch (Exception error)
        {
            var isBroken = connection.FullState == ConnectionState.Broken;
            call.IsHandlerAtFault = connection.FullState.HasFlag(ConnectionState.Open);
            // Unlike a handler's own COMMIT or ROLLBACK, this is worth another try.
            if (isBroken && ClaimTransaction.WasEnded(error))
                throw new NpgsqlException("The connection was lost while the handler ran.");
            throw;
        }
        finally
        {
            handlerEnded.SetResult();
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
            $"{call}::text, pg_backend_pid(), pg_current_xact_id_if_assigned()::xid{service.Inbox.ServerLimits}",
            parameters, willFinish: true);
        // Another runner may hold the message until its own limit.
        batch.Timeout = connection.TimeoutAfter(service.Options.ServerLimit);
        var preparation = service.Transactions.Preparation;
        pending.IsPrepared = await preparation.TryPrepareAsync(batch, cancellation);
        return await ClaimTransaction.ReadAsync(batch, row =>
        {
            var pid = row.GetInt32(1);
            preparation.NoteBackend(connection, pid);
            backend = row.IsDBNull(2) ? null : (pid, row.GetFieldValue<uint>(2));
            return Sql.ToOutcome(row[0]);
        }, cancellation);
    }

    private async Task AbandonAsync()
    {
        using var timeout = new CancellationTokenSource(TimeToTerminate);
        await TerminateAsync(timeout.Token).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);

        // A query in progress fails and closes the connection. Closing it from here at the same
        // time would not be thread-safe.
        lock (gate)
            if (lent is { } connection && !connection.FullState.HasFlag(ConnectionState.Executing))
                closing = Task.Run(connection.CloseAsync, CancellationToken.None);
        await closing.EndsWithinAsync(TimeToClose, CancellationToken.None);
        NpgsqlInternals.RecheckHostsOf(latestCall!.Connection!);
    }

    // The transaction id makes sure that the backend has not moved on to other work. Only the role
    // that logged in may terminate it.
    private async Task TerminateAsync(CancellationToken cancellation)
    {
        if (backend is not var (pid, xid))
            return;
        await service.Transactions.UseAsync(async (connection, token) =>
        {
            await using var batch = connection.CreateBatch();
            batch.Add("SELECT set_config('role', 'none', true)").Add(
                "SELECT pg_terminate_backend(pid) FROM pg_stat_activity " +
                "WHERE pid = $1 AND backend_xid::text = $2", Sql.Value(pid), Sql.Text($"{xid}"));
            return await batch.ExecuteNonQueryAsync(token);
        }, cancellation);
    }
}

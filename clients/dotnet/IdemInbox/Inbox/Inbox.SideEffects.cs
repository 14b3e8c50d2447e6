using System.Transactions;
using Npgsql;

namespace IdemInbox;

public static partial class Inbox
{
    /// <summary>
    /// Performs a side effect that cannot be rolled back, such as a payment. The intent is committed before
    /// it and the completion after it, both independently of any TransactionScope.
    /// A runner's handler should send to an <see cref="InboxEffect"/> instead.
    /// </summary>
    /// <param name="database">The database with the inbox.</param>
    /// <param name="claim">
    /// Identifies this one side effect, so each effect of a message needs its own id or consumer. A second call with the same
    /// claim returns Duplicate and does nothing, or throws if the same try of a handler has made the first.
    /// Use the id and the consumer as the other system's idempotency key.
    /// </param>
    /// <param name="act">The side effect. It must check the provider's answer, and return a task without a result.</param>
    /// <param name="wasDone">
    /// Asks the other system whether an interrupted attempt succeeded. Null leaves that to an operator, who
    /// finds the message in idem_attention.
    /// </param>
    /// <param name="lease">How soon another process may take over after a crash. It is renewed meanwhile. Null uses the consumer's lease.</param>
    /// <param name="cancellation">Ignored once the side effect has happened.</param>
    /// <exception cref="InvalidOperationException">Inside a handler, the outcome is neither Claimed nor Duplicate.</exception>
    /// <exception cref="InvalidMessageException">The task has a result, so the outcome is unknown and the claim is parked.</exception>
    public static async Task<Outcome> ActAsync(
        this NpgsqlDataSource database, Claim claim, Func<Task> act, Func<Task<bool>>? wasDone,
        TimeSpan? lease = null, CancellationToken cancellation = default)
    {
        Task<Outcome> RunAsync(Claim record) =>
            ActInPhasesAsync(database, record, act, wasDone, lease, cancellation);
        return await (ActGuard.Current?.RunAsync(database, claim, RunAsync) ?? RunAsync(claim));
    }

    private static async Task<Outcome> ActInPhasesAsync(
        NpgsqlDataSource database, Claim claim, Func<Task> act, Func<Task<bool>>? wasDone,
        TimeSpan? lease, CancellationToken cancellation)
    {
        using var trace = InboxTrace.Start(claim);
        var prefix = Sql.Prefix(claim.Schema);
        var begun = await ClaimErrors.MarkAsync(CommitPhaseAsync(database, claim,
            $"SELECT outcome::text, attempt FROM {prefix}idem_begin($1, $2, {prefix}idem_fingerprint($3), $4, $5)",
            [Sql.Text(claim.Content), Sql.Interval(lease), Sql.Interval(claim.MaxWait)], cancellation));
        var (outcome, attempt) = (Sql.ToOutcome(begun[0]), begun[1]);

        if (outcome == Outcome.NeedsReconciliation && wasDone != null)
        {
            attempt = (await CommitPhaseAsync(database, claim,
                $"SELECT {prefix}idem_takeover($1, $2, $3)", [Sql.Interval(lease)], cancellation))[0];
            if (attempt is DBNull)
                return trace.Record(Outcome.InProgress);    // another consumer took over first
        }
        else if (outcome != Outcome.Claimed)
            return trace.Record(outcome);

        var ended = new TaskCompletionSource(TaskCreationOptions.RunContinuationsAsynchronously);
        var renewing = RenewUntilAsync(ended.Task, database, claim, lease, attempt);
        try
        {
            if (outcome == Outcome.Claimed || !await wasDone!())
                await ReturnedValue.RequireNothingAsync(act());
        }
        catch (Exception error) when (ReturnedValue.IsCauseOf(error))
        {
            await CommitPhaseAsync(database, claim, $"SELECT {prefix}idem_dead_attempt($1, $2, $3, $4)",
                [Sql.Value(attempt), Sql.Text(error.Describe())], CancellationToken.None);
            throw;
        }
        finally
        {
            ended.SetResult();
            await renewing;
        }

        await CommitPhaseAsync(database, claim,
            $"SELECT {prefix}idem_complete($1, $2, attempt => $3)", [Sql.Value(attempt)], CancellationToken.None);
        return trace.Record(Outcome.Claimed);
    }

    // Renews whenever a third of the lease has passed. Only the first renewal tells how long the consumer's lease is.
    private static async Task RenewUntilAsync(Task ended, NpgsqlDataSource database, Claim claim, TimeSpan? lease, object attempt)
    {
        var seconds = lease?.TotalSeconds ?? 0;
        while (!await ended.EndsWithinAsync(TimeSpan.FromSeconds(Math.Clamp(seconds / 3, 0.1, TimeSpan.SecondsPerHour))))
            try
            {
                var row = await CommitPhaseAsync(database, claim,
                    $"SELECT date_part('epoch', {Sql.Prefix(claim.Schema)}idem_extend($1, $2, $3, $4) - statement_timestamp())",
                    [Sql.Interval(lease), Sql.Value(attempt)], CancellationToken.None);
                seconds = (double)row[0];
            }
            catch (Exception)
            {
                // The side effect cannot be stopped. If the record has been taken away, its completion fails.
            }
    }

    // Runs a statement in autocommit and returns its row. $1 and $2 are the message id and the consumer.
    private static async Task<object[]> CommitPhaseAsync(
        NpgsqlDataSource database, Claim claim, string sql, NpgsqlParameter[] more, CancellationToken cancellation)
    {
        using var outside = new TransactionScope(TransactionScopeOption.Suppress, TransactionScopeAsyncFlowOption.Enabled);
        await using var connection = await database.OpenConnectionAsync(cancellation);
        await Installation.CheckOnceAsync(connection, claim, Needs.Nothing, cancellation);
        await using var command = connection.Command(
            sql, [Sql.Id(claim.MessageId), Sql.Text(claim.Consumer), .. more], claim.MaxWait);
        var timer = new CommitTimer(command.CommandTimeout, cancellation);
        await using var reader = await command.ExecuteReaderAsync(cancellation);
        await reader.ReadAsync(cancellation);
        var row = new object[reader.FieldCount];
        reader.GetValues(row);
        await reader.NextResultAsync(cancellation);     // the commit's result follows the row
        timer.Check();
        return row;
    }
}

using Npgsql;

namespace IdemInbox;

// These are not overloads of the methods for message ids, which would make ProcessAsync(new(...)) ambiguous.
public static partial class Inbox
{
    /// <summary>Claims a position in the connection's open transaction. Call FinishAsync before committing.</summary>
    public static Task<Outcome> ClaimPositionAsync(
        this NpgsqlConnection connection, PositionClaim claim, CancellationToken cancellation = default) =>
        ClaimTransaction.ClaimAsync(connection, claim, willFinish: false, cancellation);

    /// <summary>Runs the work if the position is above the stored one, and commits both together.</summary>
    public static Task<Outcome> ProcessPositionAsync(
        this NpgsqlDataSource database, PositionClaim claim,
        Func<NpgsqlConnection, Task> work, CancellationToken cancellation = default) =>
        ClaimTransaction.ProcessAsync(database, claim, work, publish: null, cancellation);

    /// <summary>Like <see cref="ProcessAtOnceAsync"/>, for a position.</summary>
    public static Task<Outcome> ProcessPositionAtOnceAsync(
        this NpgsqlDataSource database, PositionClaim claim,
        IEnumerable<NpgsqlBatchCommand> work, CancellationToken cancellation = default) =>
        ClaimTransaction.ProcessAtOnceAsync(database, claim, work, cancellation);

    /// <summary>Processes a poll with one write to the inbox. If any work throws, the whole poll rolls back.</summary>
    /// <param name="database">The database with the inbox.</param>
    /// <param name="claims">Ascending positions of one stream. After may be null in all but the first.</param>
    /// <param name="work">Called with the index of each new position.</param>
    /// <param name="cancellation">Cancels the whole poll.</param>
    /// <returns>One outcome per claim, in order.</returns>
    public static async Task<IReadOnlyList<Outcome>> ProcessPositionsAsync(
        this NpgsqlDataSource database, IReadOnlyList<PositionClaim> claims,
        Func<NpgsqlConnection, int, Task> work, CancellationToken cancellation = default)
    {
        if (claims.Count == 0)
            return [];
        if (claims.DistinctBy(claim => (claim.Stream, claim.Consumer, claim.MaxWait, claim.Schema)).Count() > 1)
            throw new ArgumentException("A poll must have one Stream, Consumer, MaxWait and Schema.", nameof(claims));
        if (claims.Zip(claims.Skip(1)).Any(pair => pair.Second.After > pair.First.Position))
            throw new ArgumentException("After names a position that is missing from the poll.", nameof(claims));

        var first = claims[0];
        using var trace = InboxTrace.Start(first, claims.Count);
        await using var connection = await ClaimTransaction.OpenAsync(database, cancellation);
        await using var transaction = await connection.BeginTransactionAsync(cancellation);
        var outcomes = await ClaimTransaction.ClaimManyAsync(connection, first,
            $"{Sql.Prefix(first.Schema)}idem_claim_positions($1, $2, $3, $4, $5)",
            [Sql.Text(first.Stream), Sql.Value(claims.Select(claim => claim.Position).ToArray()),
                Sql.Text(first.Consumer), Sql.Bigint(first.After), Sql.Interval(first.MaxWait)],
            willFinish: true, cancellation);
        var guarded = outcomes.Count(outcome => outcome == Outcome.Claimed) > 1;
        if (guarded)
            await CommitGuard.SetAsync(connection, cancellation);
        try
        {
            for (var i = 0; i < outcomes.Length; i++)
                if (outcomes[i] == Outcome.Claimed)
                {
                    await OutageGuard.RunAsync(connection, claims[i], () => work(connection, i));
                    ClaimTransaction.EnsureOpen(transaction);
                }
        }
        catch (PostgresException error) when (CommitGuard.WasTriggered(error))
        {
            throw ClaimTransaction.Ended();
        }
        if (guarded)
            await CommitGuard.RemoveAsync(connection, cancellation);
        await (outcomes.Contains(Outcome.Claimed)
            ? FinishCursor.RunAsync(connection, commit: true, cancellation)
            : CommitTimer.CommitAsync(transaction, cancellation));
        return Array.ConvertAll(outcomes, trace.Record);
    }

    /// <summary>Returns the last processed position, or null for a new stream. Seek to the one after it.</summary>
    public static async Task<long?> GetPositionAsync(
        this NpgsqlDataSource database, string stream, string consumer, string? schema = null,
        CancellationToken cancellation = default)
    {
        await using var connection = await database.OpenConnectionAsync(cancellation);
        return await connection.ScalarAsync($"SELECT {Sql.Prefix(schema)}idem_position($1, $2)",
            [Sql.Text(stream), Sql.Text(consumer)], cancellation) as long?;
    }

    /// <summary>
    /// Moves the stream past a poison message and lists it in idem_attention, with an optional JSON payload.
    /// </summary>
    /// <returns>Claimed if the stream moved; otherwise Duplicate or OutOfOrder.</returns>
    public static async Task<Outcome> DeadLetterPositionAsync(
        this NpgsqlDataSource database, PositionClaim claim, string reason, string? payload = null,
        CancellationToken cancellation = default)
    {
        await using var connection = await ClaimTransaction.OpenAsync(database, cancellation);
        return Sql.ToOutcome(await CommitTimer.AutocommitAsync(connection,
            $"SELECT {Sql.Prefix(claim.Schema)}idem_dead_position($1, $2, $3, $4, $5, $6)::text",
            [Sql.Text(claim.Stream), Sql.Bigint(claim.Position), Sql.Text(claim.Consumer), Reason(reason),
                Sql.Jsonb(payload), Sql.Bigint(claim.After)], cancellation));
    }
}

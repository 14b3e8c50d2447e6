using System.Globalization;
using System.Text;
using Npgsql;

namespace IdemInbox;

/// <summary>What happened to one message of a batch.</summary>
/// <param name="Outcome">Null if the message failed.</param>
/// <param name="Error">Why it failed. Have it redelivered, or dead-letter it.</param>
public readonly record struct ClaimResult(Outcome? Outcome, Exception? Error = null);

public static partial class Inbox
{
    private const string Savepoint = "idem_inbox_message";

    /// <summary>
    /// Processes a batch in one transaction. A message whose work throws is rolled back and released, and the
    /// rest commit. If the whole batch is rejected (an invalid id, a deferred constraint), it is repeated with
    /// one transaction per message.
    /// </summary>
    /// <param name="database">The database with the inbox.</param>
    /// <param name="claims">Messages with the same Consumer, MaxWait and Schema.</param>
    /// <param name="work">Called with the index of each new message.</param>
    /// <param name="cancellation">Cancels the whole batch.</param>
    /// <returns>One result per claim, in order.</returns>
    public static async Task<IReadOnlyList<ClaimResult>> ProcessBatchAsync(
        this NpgsqlDataSource database, IReadOnlyList<Claim> claims,
        Func<NpgsqlConnection, int, Task> work, CancellationToken cancellation = default)
    {
        if (claims.Count == 0)
            return [];
        if (claims.DistinctBy(claim => (claim.Consumer, claim.MaxWait, claim.Schema)).Count() > 1)
            throw new ArgumentException("A batch must have one Consumer, MaxWait and Schema.", nameof(claims));

        using var trace = InboxTrace.Start(claims[0], claims.Count);
        var results = await IsolateFailuresAsync(database, claims, work, cancellation);
        foreach (var result in results)
            if (result.Outcome is { } outcome)
                trace.Record(outcome);
        return results;
    }

    private static async Task<IReadOnlyList<ClaimResult>> IsolateFailuresAsync(
        NpgsqlDataSource database, IReadOnlyList<Claim> claims,
        Func<NpgsqlConnection, int, Task> work, CancellationToken cancellation)
    {
        try
        {
            return await CommitBatchAsync(database, claims, work, cancellation);
        }
        catch (Exception error)
            when (error is EncoderFallbackException or PostgresException { SqlState: ['2', '2' or '3', ..] or ['P', ..] })
        {
            if (claims.Count == 1)
                return [new(null, error)];
            var results = new List<ClaimResult>();
            foreach (var (index, claim) in claims.Index())
                results.AddRange(await IsolateFailuresAsync(
                    database, [claim], (connection, _) => work(connection, index), cancellation));
            return results;
        }
    }

    private static async Task<ClaimResult[]> CommitBatchAsync(
        NpgsqlDataSource database, IReadOnlyList<Claim> claims,
        Func<NpgsqlConnection, int, Task> work, CancellationToken cancellation)
    {
        var first = claims[0];
        var prefix = Sql.Prefix(first.Schema);
        var ids = claims.Select(IdAsText).ToArray();
        var contents = claims.Select(claim => claim.Content).ToArray();
        await using var connection = await ClaimTransaction.OpenAsync(database, cancellation);
        await using var transaction = await connection.BeginTransactionAsync(cancellation);
        var outcomes = await ClaimTransaction.ClaimManyAsync(connection, first,
            $"{prefix}idem_claim_many($1, $2, ARRAY(SELECT {prefix}idem_fingerprint(c) FROM unnest($3) c), $4)",
            [Sql.Value(ids), Sql.Text(first.Consumer), Sql.Value(contents),
                Sql.Interval(first.MaxWait)],
            willFinish: false, cancellation);

        var guarded = outcomes.Count(outcome => outcome == Outcome.Claimed) > 1;
        if (guarded)
            await CommitGuard.SetAsync(connection, cancellation);
        var errors = new Dictionary<string, Exception>();
        for (var i = 0; i < ids.Length; i++)
        {
            if (outcomes[i] != Outcome.Claimed)
                continue;
            await transaction.SaveAsync(Savepoint, cancellation);
            try
            {
                await OutageGuard.RunAsync(connection, claims[i], () => work(connection, i));
                await transaction.ReleaseAsync(Savepoint, cancellation);    // fails after a swallowed error
            }
            catch (Exception error)
                when (!cancellation.IsCancellationRequested && connection.State == System.Data.ConnectionState.Open)
            {
                ClaimTransaction.EnsureOpen(transaction);
                errors.Add(ids[i], error);
                await transaction.RollbackAsync(Savepoint, cancellation);
                await transaction.ReleaseAsync(Savepoint, cancellation);
                await connection.CallAsClaimantAsync($"{prefix}idem_release($1, $2)",
                    [Sql.Text(ids[i]), Sql.Text(first.Consumer)], cancellation);
            }
        }
        if (guarded)
            await CommitGuard.RemoveAsync(connection, cancellation);
        await connection.FinishAsync(first.Schema, cancellation);
        await CommitTimer.CommitAsync(transaction, cancellation);

        // A second copy of a failed message was reported as a duplicate, but must not be acknowledged.
        return [.. ids.Select((id, i) => errors.TryGetValue(id, out var error) ? new(null, error) : new ClaimResult(outcomes[i]))];
    }

    private static string IdAsText(Claim claim) => Sql.HasIdType(claim.MessageId)
        ? Convert.ToString(claim.MessageId, CultureInfo.InvariantCulture)!
        : throw new ArgumentException($"A message id cannot be of type {claim.MessageId.GetType()}.", nameof(claim));
}

using System.Data;
using Npgsql;

namespace IdemInbox;

public static partial class Inbox
{
    private const int SweepSize = 100;

    /// <summary>
    /// Runs the work if the message is new, commits it with the claim and the messages that it sends, and
    /// then publishes those. A duplicate publishes what an earlier delivery left, so after an exception, have
    /// the message redelivered.
    /// </summary>
    /// <exception cref="InvalidOperationException">In a TransactionScope, or the work ended the transaction.</exception>
    public static Task<Outcome> ProcessAsync(
        this NpgsqlDataSource database, Claim claim, Func<NpgsqlConnection, ClaimOutbox, Task> work,
        UnsentMessagePublisher publish, CancellationToken cancellation = default) =>
        ClaimTransaction.ProcessAsync(database, claim, connection => work(connection, new(connection, claim)), publish, cancellation);

    /// <summary>
    /// The same for a position. A consumer that seeks past the stored position
    /// sees no duplicate, so it must call <see cref="SweepAsync"/> with an age of zero when it starts.
    /// </summary>
    public static Task<Outcome> ProcessPositionAsync(
        this NpgsqlDataSource database, PositionClaim claim, Func<NpgsqlConnection, ClaimOutbox, Task> work,
        UnsentMessagePublisher publish, CancellationToken cancellation = default) =>
        ClaimTransaction.ProcessAsync(database, claim, connection => work(connection, new(connection, claim)), publish, cancellation);

    /// <summary>Publishes a consumer's messages that no redelivery has. Any number of processes may do so.</summary>
    /// <param name="database">The database with the inbox.</param>
    /// <param name="consumer">The consumer that stored them.</param>
    /// <param name="publish">Called with each message, oldest first.</param>
    /// <param name="olderThan">Leaves younger messages to their handlers.</param>
    /// <param name="schema">The inbox's schema. Null uses the search path.</param>
    /// <param name="cancellation">Stops the sweep.</param>
    /// <returns>How many were published.</returns>
    /// <exception cref="AggregateException">Some could not be published, and stay stored.</exception>
    public static async Task<int> SweepAsync(
        this NpgsqlDataSource database, string consumer, UnsentMessagePublisher publish, TimeSpan olderThan,
        string? schema = null, CancellationToken cancellation = default)
    {
        // By incoming message. Its later messages wait, to keep their order.
        var failures = new Dictionary<string, Exception>();
        var (total, skipped) = (0, 0);
        await using var connection = await ClaimTransaction.OpenAsync(database, cancellation);
        while (true)
        {
            await using var transaction = await connection.BeginTransactionAsync(IsolationLevel.ReadCommitted, cancellation);
            var wanted = SweepSize + skipped;
            var messages = await UnsentMessage.ReadAsync(connection, $"{Sql.Prefix(schema)}idem_unsent_next($1, $2, $3)",
                [Sql.Text(consumer), Sql.Value(wanted), Sql.Interval(olderThan)], cancellation);
            var published = await PublishEachAsync(messages, publish, failures, cancellation);
            await UnsentMessage.DeleteAsync(connection, schema, [.. published]);
            await transaction.CommitAsync(CancellationToken.None);
            (total, skipped) = (total + published.Count, messages.Count - published.Count);
            // So many failures suggest that the broker is down.
            if (messages.Count < wanted || failures.Count > SweepSize)
                return failures.Count == 0 ? total : throw new AggregateException("Some messages were not published.", failures.Values);
        }
    }

    private static async Task<List<Guid>> PublishEachAsync(
        List<UnsentMessage> messages, UnsentMessagePublisher publish, Dictionary<string, Exception> failures,
        CancellationToken cancellation)
    {
        var published = new List<Guid>();
        foreach (var message in messages.Where(message => !failures.ContainsKey(message.IncomingId)))
        {
            try
            {
                await publish(message, cancellation);
                published.Add(message.Id);
            }
            catch (Exception error) when (!cancellation.IsCancellationRequested)
            {
                failures.Add(message.IncomingId, error);
            }
        }
        return published;
    }
}

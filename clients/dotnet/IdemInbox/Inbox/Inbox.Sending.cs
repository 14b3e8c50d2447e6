using Npgsql;

namespace IdemInbox;

public static partial class Inbox
{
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
    /// <param name="publish">Called with each message that is due, outside any transaction and for at most 30 seconds.</param>
    /// <param name="olderThan">Leaves younger messages to their handlers.</param>
    /// <param name="schema">The inbox's schema. Null uses the search path.</param>
    /// <param name="cancellation">Stops the sweep.</param>
    /// <returns>How many were published.</returns>
    /// <exception cref="AggregateException">Some could not be published, and stay stored.</exception>
    public static Task<int> SweepAsync(
        this NpgsqlDataSource database, string consumer, UnsentMessagePublisher publish, TimeSpan olderThan,
        string? schema = null, CancellationToken cancellation = default) =>
        SweepWithAsync(database, consumer, new() { Publisher = publish, SweepAfter = olderThan, Schema = schema }, cancellation);

    internal static async Task<int> SweepWithAsync(
        NpgsqlDataSource database, string consumer, InboxConsumerOptions options, CancellationToken cancellation)
    {
        ClaimTransaction.RefuseScope(database);
        return await OwnLoopWork.SweepAsync(new DataSourceDriver(database, InboxRelay.NoHandler, null), consumer, options, cancellation);
    }
}

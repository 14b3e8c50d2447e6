using System.Data;
using Npgsql;

namespace IdemInbox;

// What a runner finds out before it takes messages.
internal sealed class Readiness(
    Transactions transactions, string consumer, InboxRunnerOptions options, Lifetime lifetime)
{
    private volatile bool isPortable;

    // Whether the following properties have been read.
    public bool IsKnown { get; private set; }

    public string Schema { get; private set; } = "";

    // Whether a call that writes nothing must wait for the standby. The extension does so by itself.
    public bool AwaitsStandby => isPortable && transactions.MayAwaitStandby;

    // More columns for the claim, which make the server enforce the time limit.
    public string ServerLimits { get; private set; } = "";

    private string Subject => $"Consumer '{consumer}' cannot start";

    // A source may set the publisher after the runner was created.
    private Needs Needs => options.Publisher == null && options.Effects == null ? Needs.Messages : Needs.Messages | Needs.Outbox;

    public async Task StartAsync(CancellationToken waiting)
    {
        Accept(await PersistAsync(FindAsync, waiting));
        await WaitAsync(waiting);
    }

    // Like StartAsync(), but it throws instead of waiting.
    public async Task CheckOnceAsync(CancellationToken cancellation)
    {
        if (IsKnown)
            return;
        Accept(await transactions.UseAsync(FindAsync, cancellation));
        IsKnown = await transactions.UseAsync(InspectAsync, cancellation);
    }

    // Only checks the version and the grants, for a caller that acknowledges nothing.
    public Task<Installation> LocateAsync(CancellationToken cancellation) => transactions.UseAsync(async (connection, token) =>
    {
        var inbox = await RequireAsync(connection, options.Schema, token);
        Schema = inbox.Schema;
        return inbox;
    }, cancellation);

    // Returns once a claim would work.
    public async Task WaitAsync(CancellationToken waiting) => IsKnown = await PersistAsync(InspectAsync, waiting);

    // Notices when an operator changes the timeouts.
    public Task RefreshAsync() => transactions.UseAsync(ReadServerLimitsAsync, lifetime.Stopping);

    private Task<T> PersistAsync<T>(DatabaseWork<T> work, CancellationToken waiting) =>
        lifetime.PersistAsync(() => transactions.UseAsync(work, lifetime.Stopping), waiting);

    private void Accept((Installation? Inbox, string? Refusal) found) =>
        Schema = found.Inbox?.Schema ?? throw new InvalidOperationException(found.Refusal);

    // Only an own loop has no schema here.
    private async Task<Installation> RequireAsync(NpgsqlConnection connection, string? schema, CancellationToken cancellation)
    {
        var (inbox, refusal) = await Installation.FindAsync(connection, schema, Needs, Subject, cancellation, followsPath: true);
        inbox?.RequireGrants();
        return inbox ?? throw new InvalidOperationException(refusal);
    }

    private async Task<bool> InspectAsync(NpgsqlConnection connection, CancellationToken cancellation)
    {
        isPortable = (await RequireAsync(connection, Schema, cancellation)).IsPortable;
        await transactions.CheckStandbyPrivilegesAsync(connection, cancellation);
        await TryClaimAsync(connection, cancellation);
        await ReadServerLimitsAsync(connection, cancellation);
        return true;
    }

    // Returns the inbox, or else why the runner cannot start.
    private async Task<(Installation? Inbox, string? Refusal)> FindAsync(
        NpgsqlConnection connection, CancellationToken cancellation)
    {
        // A worker lacks the grants or the tables, so its own error would mislead.
        if (await IsCitusWorkerAsync(connection, cancellation))
            return (null, $"{Subject}: this server is a Citus worker. Connect to the coordinator.");
        return await Installation.FindAsync(connection, options.Schema, Needs.Nothing, Subject, cancellation);
    }

    private static async Task<bool> IsCitusWorkerAsync(
        NpgsqlConnection connection, CancellationToken cancellation) =>
        await connection.ScalarAsync(
            "SELECT to_regclass('pg_catalog.pg_dist_local_group') IS NOT NULL",
            [], cancellation) is true &&
        await connection.ScalarAsync(
            "SELECT groupid <> 0 FROM pg_catalog.pg_dist_local_group", [], cancellation) is true;

    // Throws unless a claim would work. A rolled-back claim would count as a failed message, so
    // this stores a message instead, which passes the same checks, and rolls that back.
    private async Task TryClaimAsync(NpgsqlConnection connection, CancellationToken cancellation)
    {
        var prefix = Sql.Prefix(Schema);

        // In one round trip, so that a connection that falls silent leaves no locks behind.
        async Task ProbeAsync(string call, string end)
        {
            await using var transaction =
                await connection.BeginTransactionAsync(IsolationLevel.ReadCommitted, cancellation);
            await using var batch = connection.CreateBatch()
                .Add($"SELECT {prefix}{call}", Sql.Value(Guid.NewGuid()), Sql.Text(consumer)).Add(end);
            await batch.ExecuteNonQueryAsync(cancellation);
        }

        await ProbeAsync("idem_receive($1, $2, '')", "ROLLBACK");
        // This finds no letter, but registers a new consumer. Otherwise the first message would,
        // and the portable edition would have all others wait for its handler.
        if (isPortable)
            await ProbeAsync("idem_claim_retry($1, $2)", "COMMIT");
    }

    // A shorter limit that the user has set stays in force.
    private async Task<string> ReadServerLimitsAsync(
        NpgsqlConnection connection, CancellationToken cancellation) =>
        ServerLimits = (string)(await connection.ScalarAsync("""
            SELECT coalesce(string_agg(format(', set_config(%L, %L, true)', name, $1), ''), '')
            FROM unnest('{statement_timeout, idle_in_transaction_session_timeout}'::text[]) name
            WHERE 1000 * extract(epoch FROM current_setting(name)::interval) NOT BETWEEN 1 AND $1
            """, [Sql.Value((int)options.ServerLimit.TotalMilliseconds)], cancellation))!;
}

using System.Data;
using Npgsql;

namespace IdemInbox;

// What a runner finds out before it takes messages.
internal sealed class Readiness(
    Transactions transactions, string consumer, InboxRunnerOptions options, Lifetime lifetime)
{
    private static readonly string[] Functions =
    [
        "idem_claim", "idem_claim_retry", "idem_finish", "idem_receive", "idem_retry_take",
        "idem_fail", "idem_postpone", "idem_dead",
    ];

    // These are known once StartAsync() has returned.
    public string Schema { get; private set; } = "";

    public bool IsPortable { get; private set; }

    public string[] ServerLimits { get; private set; } = [];

    public async Task StartAsync()
    {
        var (schema, refusal) = await PersistAsync(
            (connection, token) => FindInboxAsync(connection, options.Schema, token),
            lifetime.Stopping);
        Schema = schema
            ?? throw new InvalidOperationException($"Consumer '{consumer}' cannot start: {refusal}");
        await WaitAsync(lifetime.Stopping);
    }

    // Returns once a claim would work.
    public Task WaitAsync(CancellationToken waiting) => PersistAsync(async (connection, token) =>
    {
        IsPortable = !await IsExtensionAsync(connection, Schema, token);
        await TryClaimAsync(connection, token);
        return await ReadServerLimitsAsync(connection, token);
    }, waiting);

    // Notices when an operator changes the timeouts.
    public Task RefreshAsync() => transactions.UseAsync(ReadServerLimitsAsync, lifetime.Stopping);

    private Task<T> PersistAsync<T>(DatabaseWork<T> work, CancellationToken waiting) =>
        lifetime.PersistAsync(() => transactions.UseAsync(work, lifetime.Stopping), waiting);

    // Returns the inbox's schema, or else why the runner cannot start.
    private static async Task<(string? Schema, string? Refusal)> FindInboxAsync(
        NpgsqlConnection connection, string? schema, CancellationToken cancellation)
    {
        // A worker lacks the grants or the tables, so its own error would mislead.
        if (await IsCitusWorkerAsync(connection, cancellation))
            return (null, "this server is a Citus worker. Connect to the coordinator.");
        await using var command = connection.Command("""
            SELECT nspname::text, nspname = ANY (current_schemas(false)),
                bool_or(proname = 'idem_retry_take')
            FROM pg_proc JOIN pg_namespace n ON n.oid = pronamespace
            WHERE proname IN ('idem_version', 'idem_retry_take') AND nspname = coalesce($1, nspname)
            GROUP BY nspname ORDER BY array_position(current_schemas(false), nspname), nspname
            """, [Sql.Text(schema)]);
        await using var rows = await command.ExecuteReaderAsync(cancellation);
        var found = new List<(string Schema, bool IsOnPath, bool IsCurrent)>();
        while (await rows.ReadAsync(cancellation))
            found.Add((rows.GetString(0), rows.GetBoolean(1), rows.GetBoolean(2)));
        var where = schema == null ? "the database" : $"'{schema}'";
        return found switch
        {
            [] => (null, $"there is no inbox in {where}. " +
                "Install idem_inbox, or check the connection string and Schema."),
            [{ IsOnPath: false }, _, ..] => (null, "the database has several inboxes, in " +
                $"{string.Join(", ", found.Select(inbox => $"'{inbox.Schema}'"))}. Set Schema."),
            [{ IsCurrent: false }, ..] => (null, "the inbox is older than 1.4. Run " +
                "ALTER EXTENSION idem_inbox UPDATE, or the portable edition's new idem_inbox.sql."),
            [var inbox, ..] => (inbox.Schema, null),
        };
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
        var missing = await connection.ScalarAsync("""
            SELECT string_agg(f || '()', ', ') FROM unnest($2) f
            WHERE has_function_privilege(to_regproc($1 || f), 'EXECUTE') IS NOT TRUE
            """, [Sql.Text(prefix), Sql.Value(Functions)], cancellation);
        if (missing is string names)
            throw new InvalidOperationException(
                $"This role cannot call {names}. Run idem_grant(role, 'consumer') for it.");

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
        if (IsPortable)
            await ProbeAsync("idem_claim_retry($1, $2)", "COMMIT");
    }

    private static async Task<bool> IsExtensionAsync(
        NpgsqlConnection connection, string schema, CancellationToken cancellation) =>
        await connection.ScalarAsync("""
            SELECT true FROM pg_extension JOIN pg_namespace n ON n.oid = extnamespace
            WHERE extname = 'idem_inbox' AND nspname = $1
            """, [Sql.Text(schema)], cancellation) is true;

    // Statements that make the server enforce a limit, unless the user has set a shorter one.
    private async Task<string[]> ReadServerLimitsAsync(
        NpgsqlConnection connection, CancellationToken cancellation) =>
        ServerLimits = (string[])(await connection.ScalarAsync("""
            SELECT ARRAY(SELECT format('SET LOCAL %s = %s', name, $1)
                FROM unnest('{statement_timeout, idle_in_transaction_session_timeout}'::text[]) name
                WHERE 1000 * extract(epoch FROM current_setting(name)::interval)
                    NOT BETWEEN 1 AND $1)
            """, [Sql.Value((int)options.ServerLimit.TotalMilliseconds)], cancellation))!;
}

using System.Collections.Concurrent;
using Npgsql;

namespace IdemInbox;

// The groups of functions that a caller must be allowed to execute.
[Flags]
internal enum Needs
{
    Nothing = 0,
    Messages = 1,
    Outbox = 2,
}

// The inbox must be updated first, so trying again is useless.
internal sealed class OldInboxException(string message) : InvalidOperationException(message);

// An inbox, as the catalog describes it. Finding it needs no grant, and works in every release.
//
// Forbidden: those of the needed functions that this role may not call, or null.
internal sealed record Installation(string Schema, bool IsOnPath, bool IsPortable, string? Release, string? Forbidden)
{
    private const string Query = """
        SELECT nspname::text, nspname = ANY (current_schemas(false)), e.oid IS NULL,
            coalesce(extversion, substring(pg_get_functiondef(p.oid) FROM '''([0-9]+[.][0-9]+)')),
            (SELECT string_agg(DISTINCT f.proname || '()', ', ') FROM pg_proc f
             WHERE f.pronamespace = n.oid AND f.proname = ANY (string_to_array($2, ' ')::name[])
                AND NOT has_function_privilege(f.oid, 'EXECUTE'))
        FROM pg_proc p JOIN pg_namespace n ON n.oid = pronamespace
            LEFT JOIN pg_extension e ON extname = 'idem_inbox' AND extnamespace = n.oid
        WHERE proname = 'idem_version' AND pronargs = 0 AND nspname !~ '^pg_temp_' AND nspname = coalesce($1, nspname)
        ORDER BY 1
        """;

    private const string MessageFunctions = "idem_claim idem_claim_retry idem_claim_in_order idem_set_key idem_finish " +
        "idem_receive idem_retry_take idem_postpone idem_fail idem_dead idem_status idem_has_due ";

    private const string OutboxFunctions = "idem_send idem_sent idem_unsent_ready idem_unsent_lease idem_unsent_renew " +
        "idem_unsent_release idem_unsent_report idem_unsent_fail idem_unsent_age " +
        "idem_begin idem_complete idem_extend idem_takeover idem_abandon ";

    private static readonly Version Oldest = new("3.0");

    private static readonly ConcurrentDictionary<(string Pool, string? Schema, Needs Needs), bool> Passed = [];

    // Returns the inbox in the given schema, or else the database's only one. Otherwise, it returns why there is
    // none. Throws OldInboxException, whose text begins with the subject.
    //
    // followsPath: for an own loop, whose claims leave the choice to the search path.
    public static async Task<(Installation? Inbox, string? Refusal)> FindAsync(
        NpgsqlConnection connection, string? schema, Needs needs, string subject, CancellationToken cancellation,
        bool followsPath = false)
    {
        var found = await ListAsync(connection, schema, needs, cancellation);
        if (found is [])
            return (null, $"{subject}: there is no inbox in {(schema == null ? "the database" : $"'{schema}'")}. " +
                "Install idem_inbox, or check the connection string and Schema.");
        if (followsPath && found.FindAll(inbox => inbox.IsOnPath) is [_] onPath)
            found = onPath;
        if (found.Count > 1)
            return (null, $"{subject}: {Several(found)}.");
        found[0].RequireVersion(subject);
        return (found[0], null);
    }

    // For a caller that has no start. It costs a query until it has passed once for this pool. A missing
    // inbox is left to the claim, whose error callers know as that of an unavailable inbox.
    public static async ValueTask CheckOnceAsync(
        NpgsqlConnection connection, IClaim claim, Needs needs, CancellationToken cancellation)
    {
        var key = (connection.ConnectionString, claim.Schema, needs);
        if (Passed.ContainsKey(key))
            return;
        var found = await ClaimErrors.MarkAsync(ListAsync(connection, claim.Schema, needs, cancellation));
        if (found is [])
            return;
        var inbox = found.FindAll(each => claim.Schema != null || each.IsOnPath) switch
        {
            [] => throw NotOnSearchPath(found),
            [var only] => only,
            var several => throw Unavailable(Several(several), PostgresErrorCodes.AmbiguousFunction),
        };
        inbox.RequireVersion($"Consumer '{claim.Consumer}' cannot claim");
        inbox.RequireGrants();
        Passed[key] = true;
    }

    public void RequireGrants()
    {
        if (Forbidden != null)
            throw new InvalidOperationException(
                $"permission denied. Call idem_grant(role, 'application'), because this role cannot execute {Forbidden}.");
    }

    // A guess could be the newer, empty inbox, which would process old messages again.
    private static string Several(List<Installation> found) =>
        $"there are inboxes in the schemas {Schemas(found, ", ")}; set the option Schema to the one that has your messages";

    // It has the code of the error that the claim would raise, which does not name the remedy.
    private static PostgresException NotOnSearchPath(List<Installation> found) => Unavailable(
        $"no inbox is on the search path. Set Schema to {Schemas(found, " or ")}, " +
        "on the claim if you create it, or else with AddIdemInbox()", PostgresErrorCodes.UndefinedFunction);

    // As an error of the claim, it counts against no message.
    private static PostgresException Unavailable(string message, string code) =>
        new PostgresException(message, "ERROR", "ERROR", code).Mark();

    private static string Schemas(List<Installation> found, string separator) =>
        string.Join(separator, found.Select(inbox => $"'{inbox.Schema}'"));

    private static async Task<List<Installation>> ListAsync(
        NpgsqlConnection connection, string? schema, Needs needs, CancellationToken cancellation)
    {
        var functions = (needs.HasFlag(Needs.Messages) ? MessageFunctions : "") + (needs.HasFlag(Needs.Outbox) ? OutboxFunctions : "");
        await using var command = connection.Command(Query, [Sql.Text(schema), Sql.Text(functions)]);
        await using var row = await command.ExecuteReaderAsync(cancellation);
        var found = new List<Installation>();
        while (await row.ReadAsync(cancellation))
            found.Add(new(row.GetString(0), row.GetBoolean(1), row.GetBoolean(2), row[3] as string, row[4] as string));
        return found;
    }

    private void RequireVersion(string subject)
    {
        if (Version.TryParse(Release, out var version) && version < Oldest)
            throw new OldInboxException($"{subject}: the inbox is of version {Release}, but this package needs {Oldest} or later. " +
                (IsPortable ? "Run the new idem_inbox.sql, as InstallIdemInbox() does." : "Run ALTER EXTENSION idem_inbox UPDATE."));
    }
}

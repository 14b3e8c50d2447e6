using System.Collections.Concurrent;
using Npgsql;

namespace IdemInbox;

// Functions that came after 1.2. They are looked up rather than tried, because an error would
// abort a caller's transaction.
internal sealed class InboxFeature(string consequence, params string[] functions)
{
    public static readonly InboxFeature Retrying =
        new("dead letters are not retried", "idem_fail", "idem_retry_take", "idem_claim_retry");

    public static readonly InboxFeature Sending =
        new("failed publishes are not recorded, and sweeps hold a transaction", "idem_unsent_ready", "idem_unsent_take", "idem_unsent_fail");

    public static readonly InboxFeature Receiving =
        new("no copy is kept of a message that is retried", "idem_receive", "idem_postpone");

    private readonly ConcurrentDictionary<(string Database, string? Schema), (bool Available, long Until)> known = [];

    public string Functions => string.Join(", ", functions.Select(name => name + "()"));

    public string Consequence => consequence;

    public async ValueTask<bool> IsAvailableAsync(NpgsqlConnection connection, string? schema, CancellationToken cancellation)
    {
        var key = (connection.ConnectionString, schema);
        if (known.TryGetValue(key, out var last) && Environment.TickCount64 < last.Until)
            return last.Available;
        var available = await connection.ScalarAsync(
            "SELECT bool_and(coalesce(has_function_privilege(to_regproc($1 || f), 'EXECUTE'), false)) FROM unnest($2) f",
            [Sql.Text(Sql.Prefix(schema)), Sql.Value(functions)], cancellation) is true;
        known[key] = (available, Environment.TickCount64 + (available ? 60_000 : 5_000));
        return available;
    }
}

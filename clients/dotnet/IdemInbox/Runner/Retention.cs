using Npgsql;

namespace IdemInbox;

// Finds out whether the inbox would still recognize a message that it has processed.
internal sealed class Retention(NpgsqlConnection connection, string schema, string consumer)
{
    private const string Assumed =
        "nullif(current_setting('idem_inbox.retention', true), '')::interval, '14 days'";

    private readonly string prefix = Sql.Prefix(schema);

    public async Task<bool> MayHaveForgottenAsync(Arrival arrival, CancellationToken cancellation)
    {
        if (arrival.HasId && await HasRecordAsync(arrival.Message.Id, cancellation))
            return false;
        return arrival.Message.Properties.Timestamp is not { } timestamp
            || (DateTimeOffset.UtcNow - timestamp).TotalSeconds > await ReadSecondsAsync(cancellation);
    }

    private async Task<bool> HasRecordAsync(string id, CancellationToken cancellation)
    {
        try
        {
            return await MayCallAsync("idem_status", cancellation)
                && await connection.ScalarAsync($"SELECT true FROM {prefix}idem_status($1, $2)",
                    [Sql.Text(id), Sql.Text(consumer)], cancellation) is true;
        }
        catch (PostgresException error) when (error.Kind() == ErrorKind.Invalid)
        {
            return false;   // the database's encoding cannot hold this id
        }
    }

    private async Task<bool> MayCallAsync(string function, CancellationToken cancellation) =>
        await connection.ScalarAsync("SELECT has_function_privilege(to_regproc($1), 'EXECUTE')",
            [Sql.Text(prefix + function)], cancellation) is true;

    // Each edition keeps the retention elsewhere, and a consumer's role need not be able to read it.
    private async Task<double> ReadSecondsAsync(CancellationToken cancellation)
    {
        async Task<string> IfReadableAsync(string table, string condition = "") =>
            await connection.ScalarAsync("SELECT has_table_privilege(to_regclass($1), 'SELECT')",
                [Sql.Text(prefix + table)], cancellation) is true
                ? $"(SELECT max(retention) FROM {prefix}{table} {condition})"
                : "NULL";

        // The extension's view calls that function.
        var stored = await IfReadableAsync(
            await MayCallAsync("idem_next_step", cancellation) ? "idem_generation" : "idem_setting");
        var own = await IfReadableAsync("idem_consumer", "WHERE name = wanted");
        return (double)(await connection.ScalarAsync(
            $"SELECT extract(epoch FROM greatest(coalesce({stored}, {Assumed}), {own}))::float8 FROM concat($1) wanted",
            [Sql.Text(consumer)], cancellation))!;
    }
}

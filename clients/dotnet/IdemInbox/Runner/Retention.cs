using Npgsql;

namespace IdemInbox;

// Finds out whether the inbox would still recognize a message that it has processed.
internal sealed class Retention(NpgsqlConnection connection, string schema, string consumer)
{
    // For an inbox older than 1.6.
    private const string Assumed =
        "coalesce(nullif(current_setting('idem_inbox.retention', true), '')::interval, '14 days')";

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

    private async Task<double> ReadSecondsAsync(CancellationToken cancellation)
    {
        var retention = await MayCallAsync("idem_get_retention", cancellation)
            ? $"{prefix}idem_get_retention(name)"
            : Assumed;
        return (double)(await connection.ScalarAsync(
            $"SELECT date_part('epoch', {retention}) FROM concat($1) name", [Sql.Text(consumer)], cancellation))!;
    }
}

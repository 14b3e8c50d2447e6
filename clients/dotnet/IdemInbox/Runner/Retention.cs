using Npgsql;

namespace IdemInbox;

// Finds out whether the inbox would still recognize a message that it has processed.
internal sealed class Retention(NpgsqlConnection connection, string schema, string consumer)
{
    private readonly string prefix = Sql.Prefix(schema);

    public async Task<bool> MayHaveForgottenAsync(Arrival arrival, CancellationToken cancellation)
    {
        if (arrival.HasId && await HasRecordAsync(arrival.Message.Id, cancellation))
            return false;
        return arrival.Message.Properties.Timestamp is not { } timestamp
            || (DateTimeOffset.UtcNow - timestamp).TotalSeconds > await ReadSecondsAsync(cancellation);
    }

    // Whether the consumer is younger than its retention. A role that cannot read its age must assume that it is not.
    public async Task<bool> HasForgottenNothingAsync(CancellationToken cancellation) =>
        await connection.ScalarAsync(
            "SELECT has_column_privilege($1, 'created_at', 'SELECT')", [Sql.Text($"{prefix}idem_consumer")], cancellation) is true
        && await connection.ScalarAsync(
            $"SELECT created_at > now() - {prefix}idem_get_retention(name) FROM {prefix}idem_consumer WHERE name = $1",
            [Sql.Text(consumer)], cancellation) is not false;

    private async Task<bool> HasRecordAsync(string id, CancellationToken cancellation)
    {
        try
        {
            return await connection.ScalarAsync($"SELECT true FROM {prefix}idem_status($1, $2)",
                [Sql.Text(id), Sql.Text(consumer)], cancellation) is true;
        }
        catch (PostgresException error) when (error.Kind() == ErrorKind.Invalid)
        {
            return false;   // the database's encoding cannot hold this id
        }
    }

    private async Task<double> ReadSecondsAsync(CancellationToken cancellation) => (double)(await connection.ScalarAsync(
        $"SELECT date_part('epoch', {prefix}idem_get_retention($1))", [Sql.Text(consumer)], cancellation))!;
}

using Microsoft.EntityFrameworkCore.Metadata;
using Npgsql;

namespace IdemInbox;

// How many rows of a table and its partitions the session has changed, by whatever means, and
// whether row security applies. The counts may include earlier transactions, so only the difference
// between two readings says anything.
internal readonly record struct TableActivity(long Updates, long Deletes, bool HidesRows)
{
    // This locks none of the tables.
    private const string Query = """
        WITH RECURSIVE part(number, oid) AS (
            SELECT number, c.oid
            FROM unnest($1, $2) WITH ORDINALITY t(prefix, name, number)
            JOIN pg_class c ON c.relkind IN ('r', 'p') AND c.oid = CASE
                WHEN prefix = ''
                  OR has_schema_privilege(to_regnamespace(nullif(rtrim(prefix, '.'), '')), 'USAGE')
                THEN to_regclass(prefix || name) END
            UNION ALL
            SELECT number, inhrelid FROM part JOIN pg_inherits ON inhparent = part.oid)
        SELECT number::int, sum(pg_stat_get_xact_tuples_updated(oid))::bigint,
            sum(pg_stat_get_xact_tuples_deleted(oid))::bigint, bool_or(row_security_active(oid))
        FROM part GROUP BY number
        """;

    public long Changes => Updates + Deletes;

    // A table that does not exist is left out.
    public static async Task<Dictionary<ITable, TableActivity>> ReadAsync(
        NpgsqlConnection connection, ITable[] tables, CancellationToken cancellation)
    {
        await using var command = connection.Command(Query, [
            Sql.Value(Array.ConvertAll(tables, table => Sql.Prefix(table.Schema))),
            Sql.Value(Array.ConvertAll(tables, table => Sql.Identifier(table.Name)))]);
        await using var reader = await command.ExecuteReaderAsync(cancellation);
        var activity = new Dictionary<ITable, TableActivity>();
        while (await reader.ReadAsync(cancellation))
            activity[tables[reader.GetInt32(0) - 1]] =
                new(reader.GetInt64(1), reader.GetInt64(2), reader.GetBoolean(3));
        return activity;
    }
}

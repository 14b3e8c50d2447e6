using Microsoft.EntityFrameworkCore;
using Microsoft.EntityFrameworkCore.Metadata;
using Microsoft.EntityFrameworkCore.Update;
using Npgsql;

namespace IdemInbox;

// Finds the tracked entities whose rows the request has updated or deleted behind the change
// tracker: with ExecuteUpdate(), raw SQL, Dapper or a trigger. Only the server knows all of these.
//
// A row's xmin shows that this transaction wrote it, but not whether it updated or inserted it.
// A row that the handler inserts and then loads is no stale copy, so rows are checked only in the
// tables whose statistics have counted an update or a delete since the request began. A session's
// counts include those of its earlier transactions, and so they are read twice.
internal sealed class DirectWrites(
    NpgsqlConnection connection, ITable[] tables, Dictionary<ITable, long> countsBefore)
{
    // The updates and deletes of each table, with its partitions. This locks none of them.
    private const string Counts = """
        WITH RECURSIVE part(number, oid) AS (
            SELECT number, c.oid
            FROM unnest($1, $2) WITH ORDINALITY t(prefix, name, number)
            JOIN pg_class c ON c.relkind IN ('r', 'p') AND c.oid = CASE
                WHEN prefix = ''
                  OR has_schema_privilege(to_regnamespace(nullif(rtrim(prefix, '.'), '')), 'USAGE')
                THEN to_regclass(prefix || name) END
            UNION ALL
            SELECT number, inhrelid FROM part JOIN pg_inherits ON inhparent = part.oid)
        SELECT number::int,
            sum(pg_stat_get_xact_tuples_updated(oid) + pg_stat_get_xact_tuples_deleted(oid))::bigint
        FROM part GROUP BY number
        """;

    // A row that we can see although its writer is still running is ours, or a savepoint's.
    // The id is xmin widened to 64 bits. pg_xact_status() refuses one from the future, which is
    // where that of a very old row can seem to be; ours are just beyond the snapshot at most.
    private const string IsOurs = """
        SELECT CASE WHEN id < ours THEN false
                    WHEN id < horizon THEN pg_xact_status(id::text::xid8) = 'in progress'
                    ELSE id < horizon + 1000000 END
        FROM (SELECT pg_current_xact_id()::text::bigint,
                     pg_snapshot_xmax(pg_current_snapshot())::text::bigint) now(ours, horizon),
             LATERAL (SELECT ours + age(pg_current_xact_id()::xid) - age(writer)) widened(id)
        """;

    // Call it in the request's transaction, before the handler.
    public static async Task<DirectWrites> WatchAsync(
        DbContext context, CancellationToken cancellation)
    {
        var connection = (NpgsqlConnection)context.Database.GetDbConnection();
        var tables = context.Model.GetRelationalModel().Tables.ToArray();
        return new(connection, tables, await CountAsync(connection, tables, cancellation));
    }

    public async Task<HashSet<IUpdateEntry>> FindAsync(
        List<IUpdateEntry> entries, CancellationToken cancellation)
    {
        if (entries.Count == 0)
            return [];
        var changed = (await CountAsync(connection, tables, cancellation))
            .Where(count => count.Value != countsBefore.GetValueOrDefault(count.Key))
            .Select(count => count.Key).ToHashSet();
        var rows = entries.SelectMany(entry => RowOwner(entry.EntityType).GetTableMappings()
            .Where(mapping => changed.Contains(mapping.Table))
            .Select(mapping => (Entry: entry, Mapping: mapping))).ToList();
        if (rows.Count == 0)
            return [];

        await using var batch = connection.CreateBatch();
        foreach (var (entry, mapping) in rows)
            batch.BatchCommands.Add(CheckRow(entry, mapping));
        await using var reader = await batch.ExecuteReaderAsync(cancellation);
        var found = new HashSet<IUpdateEntry>();
        foreach (var (entry, _) in rows)
        {
            var isDeleted = !await reader.ReadAsync(cancellation);
            if (isDeleted || reader.GetValue(0) is true)
                found.Add(entry);
            await reader.NextResultAsync(cancellation);
        }
        return found;
    }

    private static async Task<Dictionary<ITable, long>> CountAsync(
        NpgsqlConnection connection, ITable[] tables, CancellationToken cancellation)
    {
        await using var command = connection.Command(Counts, [
            Sql.Value(Array.ConvertAll(tables, table => Sql.Prefix(table.Schema))),
            Sql.Value(Array.ConvertAll(tables, table => Sql.Identifier(table.Name)))]);
        await using var reader = await command.ExecuteReaderAsync(cancellation);
        var counts = new Dictionary<ITable, long>();
        while (await reader.ReadAsync(cancellation))
            counts[tables[reader.GetInt32(0) - 1]] = reader.GetInt64(1);
        return counts;
    }

    // An entity in a JSON column lives in its owner's row, and its key begins with the owner's.
    private static IEntityType RowOwner(IEntityType type) =>
        type.IsMappedToJson() ? RowOwner(type.FindOwnership()!.PrincipalEntityType) : type;

    private NpgsqlBatchCommand CheckRow(IUpdateEntry entry, ITableMapping mapping)
    {
        var (check, conditions) = (new NpgsqlBatchCommand(), new List<string>());
        using var parameterFactory = connection.CreateCommand();
        var ownerKey = RowOwner(entry.EntityType).FindPrimaryKey()!.Properties;
        var key = entry.EntityType.FindPrimaryKey()!.Properties;
        foreach (var (ownerPart, part) in ownerKey.Zip(key))
        {
            var column = mapping.ColumnMappings.First(each => each.Property == ownerPart);
            var name = $"@key{conditions.Count}";
            var value = entry.GetOriginalValue(part);
            check.Parameters.Add(column.TypeMapping.CreateParameter(parameterFactory, name, value));
            conditions.Add($"{Sql.Identifier(column.Column.Name)} = {name}");
        }
        var table = Sql.Prefix(mapping.Table.Schema) + Sql.Identifier(mapping.Table.Name);
        check.CommandText = $"""
            SELECT ({IsOurs})
            FROM (SELECT xmin FROM {table} WHERE {string.Join(" AND ", conditions)}) stored(writer)
            """;
        return check;
    }
}

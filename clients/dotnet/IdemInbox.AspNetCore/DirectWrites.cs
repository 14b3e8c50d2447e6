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
// tables whose statistics have counted an update or a delete since the request began.
internal sealed class DirectWrites(
    NpgsqlConnection connection, ITable[] tables, Dictionary<ITable, TableActivity> countsBefore)
{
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
        return new(connection, tables, await TableActivity.ReadAsync(connection, tables, cancellation));
    }

    public async Task<HashSet<IUpdateEntry>> FindAsync(
        List<IUpdateEntry> entries, CancellationToken cancellation)
    {
        if (entries.Count == 0)
            return [];
        var changed = (await TableActivity.ReadAsync(connection, tables, cancellation))
            .Where(count => count.Value.Changes != countsBefore.GetValueOrDefault(count.Key).Changes)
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

using Npgsql;

namespace IdemInbox;

// Checks a transaction's deferred constraints ahead of its COMMIT. Lists travel as text, because a slim data source has no arrays.
internal static class DeferredConstraints
{
    // It goes through pg_trigger, because no index of pg_constraint finds the keys that reference a table.
    private const string ReferencedTableQuery = """
        SELECT t.oid::pg_catalog.text
        FROM pg_catalog.pg_class t
        JOIN pg_catalog.pg_namespace n ON n.oid = t.relnamespace
        JOIN pg_catalog.pg_trigger g ON g.tgrelid = t.oid
        JOIN pg_catalog.pg_constraint c ON c.oid = g.tgconstraint
        WHERE n.nspname = $1 AND t.relname = $2 AND c.confrelid = t.oid AND c.condeferrable
        LIMIT 1
        """;

    // SET CONSTRAINTS has no "all but these", and a name means every constraint of that name in its schema.
    private const string OtherConstraintsQuery = """
        SELECT pg_catalog.string_agg(name, ', ')
        FROM (
            SELECT pg_catalog.format('%I.%I', n.nspname, c.conname) AS name
            FROM pg_catalog.pg_constraint c
            JOIN pg_catalog.pg_namespace n ON n.oid = c.connamespace
            WHERE c.condeferrable AND pg_catalog.has_schema_privilege(n.oid, 'USAGE') AND NOT pg_catalog.pg_is_other_temp_schema(n.oid)
            GROUP BY n.nspname, c.conname
            HAVING NOT pg_catalog.bool_or(c.confrelid = ANY ($1::pg_catalog.oid[]))) others
        """;

    // Foreign keys to the given tables are left to COMMIT, because another transaction has yet to commit their rows.
    // It also fails if the handler has swallowed a database error.
    public static async Task CheckAsync(
        NpgsqlConnection connection, IEnumerable<(string Schema, string Name)> pendingTables, CancellationToken cancellation)
    {
        var referenced = new List<string>();
        foreach (var (schema, name) in pendingTables)
            if (await connection.ScalarAsync(ReferencedTableQuery, [Sql.Text(schema), Sql.Text(name)], cancellation) is string oid)
                referenced.Add(oid);
        var names = referenced.Count == 0 ? "ALL" : await connection.ScalarAsync(
            OtherConstraintsQuery, [Sql.Text($"{{{string.Join(',', referenced)}}}")], cancellation) as string;

        await using var batch = connection.CreateBatch();
        if (names != null)
            batch.Add($"SET CONSTRAINTS {names} IMMEDIATE");
        // The context is saved once more, and the hooks of that save may need their constraints deferred.
        await batch.Add("SET CONSTRAINTS ALL DEFERRED").ExecuteNonQueryAsync(cancellation);
    }
}

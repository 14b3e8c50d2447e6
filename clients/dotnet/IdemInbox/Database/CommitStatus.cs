using Npgsql;

namespace IdemInbox;

// Asks what has become of a transaction: committed, aborted or in progress. It always asks inside a
// transaction, because a pooler may send a lone SELECT to a replica, which may not know the commit yet.
internal static class CommitStatus
{
    private const string Query = "SELECT pg_catalog.pg_xact_status($1::xid8)";

    // BeginTransaction() would reuse the object of the transaction in question, which its owner still has.
    public static async Task<object?> AskAsync(NpgsqlConnection connection, string xid, CancellationToken cancellation)
    {
        var needsOwn = !NpgsqlInternals.IsInTransaction(connection);
        if (needsOwn)
            await connection.ScalarAsync("BEGIN", [], cancellation);
        await using var question = Question(connection, xid, needsOwn);
        return await question.ExecuteScalarAsync(cancellation);
    }

    public static object? Ask(NpgsqlConnection connection, string xid)
    {
        var needsOwn = !NpgsqlInternals.IsInTransaction(connection);
        if (needsOwn)
            using (var begin = connection.Command("BEGIN", []))
                begin.ExecuteNonQuery();
        using var question = Question(connection, xid, needsOwn);
        return question.ExecuteScalar();
    }

    // Unlike COMMIT, ROLLBACK cannot make a wrong answer of IsInTransaction() commit unchecked work.
    private static NpgsqlBatch Question(NpgsqlConnection connection, string xid, bool endsOwn)
    {
        var batch = connection.CreateBatch().Add(Query, Sql.Text(xid));
        return endsOwn ? batch.Add("ROLLBACK") : batch;
    }
}

using Npgsql;

namespace IdemInbox;

// Asks what has become of a transaction: committed, aborted or in progress. It always asks inside a
// transaction, because a pooler may send a lone SELECT to a replica, which may not know the commit yet.
internal static class CommitStatus
{
    private const string Query = "SELECT pg_catalog.pg_xact_status($1::xid8)";

    public static async Task<object?> AskAsync(NpgsqlConnection connection, string xid, CancellationToken cancellation)
    {
        await using var question = Question(connection, xid);
        return await question.ExecuteScalarAsync(cancellation);
    }

    public static object? Ask(NpgsqlConnection connection, string xid)
    {
        using var question = Question(connection, xid);
        return question.ExecuteScalar();
    }

    // BeginTransaction() would reuse the object of the transaction in question, which its owner still has.
    // Unlike COMMIT, ROLLBACK cannot make a wrong answer of IsInTransaction() commit unchecked work.
    private static NpgsqlBatch Question(NpgsqlConnection connection, string xid) => NpgsqlInternals.IsInTransaction(connection)
        ? connection.CreateBatch().Add(Query, Sql.Text(xid))
        : connection.CreateBatch().Add("BEGIN").Add(Query, Sql.Text(xid)).Add("ROLLBACK");
}

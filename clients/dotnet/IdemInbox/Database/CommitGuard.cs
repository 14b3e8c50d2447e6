using Npgsql;

namespace IdemInbox;

// A handler's COMMIT would keep the claims of work that has not run, as in a batch. It fails instead, because it
// runs the query of an open WITH HOLD cursor.
internal static class CommitGuard
{
    private const string Rule = "a handler must not commit or roll back";

    public static string Declare(string cursor) => $"DECLARE {cursor} CURSOR WITH HOLD FOR SELECT current_setting('{Rule}')";

    public static Task SetAsync(NpgsqlConnection connection, CancellationToken cancellation) =>
        connection.ScalarAsync(Declare("idem_batch"), [], cancellation);

    public static Task RemoveAsync(NpgsqlConnection connection, CancellationToken cancellation) =>
        connection.ScalarAsync("CLOSE idem_batch", [], cancellation);

    public static bool WasTriggered(Exception error) => ClaimTransaction.WasEnded(error) || RefusedCommit(error);

    // The inbox's own guard may come first. Its SQLSTATE alone does not tell, because a procedure's COMMIT raises that too.
    public static bool RefusedCommit(Exception error) => error.Find<PostgresException>() switch
    {
        { SqlState: PostgresErrorCodes.UndefinedObject } refusal => refusal.MessageText.Contains(Rule, StringComparison.Ordinal),
        { SqlState: PostgresErrorCodes.InvalidTransactionTermination } refusal =>
            refusal.MessageText.StartsWith("transaction did not complete", StringComparison.Ordinal),
        _ => false,
    };
}

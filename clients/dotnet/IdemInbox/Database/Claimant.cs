using System.Data;
using System.Runtime.CompilerServices;
using System.Transactions;
using Npgsql;

namespace IdemInbox;

// A handler may enter its tenant's role or search path with SET LOCAL, where the inbox's functions
// are forbidden or cannot be found. A claim therefore saves both in a transaction-local parameter.
// A later call exchanges them with the handler's, runs, and exchanges them again, all in one round
// trip. Without a saved pair, nothing is exchanged.
internal static class Claimant
{
    // An expression for the claim's select list.
    public const string Save = "set_config('idem_client.claimant', " +
        "ARRAY[current_setting('role'), current_setting('search_path')]::text, true)";

    // An expression for the saved role. If a RESET ALL has removed that, null chooses the session's own.
    public const string Role = "(nullif(current_setting('idem_client.claimant', true), '')::text[])[1]";

    public const string Exchange = $"""
        SELECT {Save}, set_config('role', saved[1], true), set_config('search_path', saved[2], true)
        FROM CAST(nullif(current_setting('idem_client.claimant', true), '') AS text[]) saved
        WHERE saved IS NOT NULL
        """;

    // The open connections and the ambient transactions on which this process has claimed.
    private static readonly ConditionalWeakTable<object, object?> Claimed = [];

    public static void NoteClaim(NpgsqlConnection connection)
    {
        if (Claimed.TryAdd(connection, null))
            connection.StateChange += ForgetConnection;
        if (Transaction.Current is { } ambient)
            Claimed.TryAdd(ambient, null);
    }

    // If not, a call needs no exchange.
    public static bool MayBeSaved(NpgsqlConnection connection) =>
        Claimed.TryGetValue(connection, out _) || (Transaction.Current is { } ambient && Claimed.TryGetValue(ambient, out _));

    // Returns the value of a call that belongs to the transaction's claim.
    public static async Task<object> CallAsClaimantAsync(
        this NpgsqlConnection connection, string call, NpgsqlParameter[] parameters,
        CancellationToken cancellation)
    {
        await using var batch = connection.CreateBatch();
        batch.Add(Exchange).Add($"SELECT {call}", parameters).Add(Exchange);
        await using var results = await batch.ExecuteReaderAsync(cancellation);
        await results.NextResultAsync(cancellation);
        var value = await results.ReadValueAsync(cancellation);
        await results.DrainAsync(cancellation);
        return value;
    }

    // A pooled DbContext opens the same object again.
    private static void ForgetConnection(object sender, StateChangeEventArgs change)
    {
        Claimed.Remove(sender);
        ((NpgsqlConnection)sender).StateChange -= ForgetConnection;
    }
}

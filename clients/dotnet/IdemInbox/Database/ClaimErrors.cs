using Npgsql;

namespace IdemInbox;

/// <summary>Tells errors of a claim from errors of the work.</summary>
public static class ClaimErrors
{
    private const string Key = "IdemInbox.RaisedByClaim";

    /// <summary>
    /// Whether the claim raised this error. Except for invalid data (class 22), the inbox is then unavailable to
    /// every message, so the error should not count against one message's retry budget.
    /// </summary>
    public static bool WasRaisedByClaim(this PostgresException error) => error.Data.Contains(Key);

    internal static async Task<T> MarkAsync<T>(Task<T> claim)
    {
        try
        {
            return await claim;
        }
        catch (PostgresException error)
        {
            error.Mark();
            throw;
        }
    }

    internal static PostgresException Mark(this PostgresException error)
    {
        error.Data[Key] = true;
        return error;
    }
}

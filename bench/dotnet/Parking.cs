using IdemInbox;
using Microsoft.Extensions.Logging.Abstractions;
using Npgsql;

// Hands a file to a handler that fails, for parking.sh.
internal static class Parking
{
    public static async Task<string> RunAsync(string connectionString, string file)
    {
        await using var database = NpgsqlDataSource.Create($"{connectionString};Command Timeout=600");
        await using var runner = new InboxRunner(
            database, "bench", (_, _) => throw new InvalidOperationException("Planned failure."),
            NullLogger.Instance, new() { TimeLimit = TimeSpan.FromMinutes(10) });
        try
        {
            await runner.HandleAsync(new("large", await File.ReadAllBytesAsync(file)) { Redelivered = true });
            return "parked";
        }
        catch (UnstorableMessageException)
        {
            return "refused";
        }
    }
}

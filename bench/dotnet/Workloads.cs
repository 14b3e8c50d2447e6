using IdemInbox;
using Microsoft.Extensions.Logging.Abstractions;
using Npgsql;

// The ways to process a new message that the runner's benchmarks compare. Each updates one row.
static class Workloads
{
    public const string Consumer = "inventory.reserve-stock";

    public static readonly byte[] Body = new byte[200];

    public static Task DeliverAsync(InboxRunner runner) => runner.HandleAsync(new(Guid.NewGuid(), Body));

    public static async Task<int> ExecuteAsync(NpgsqlConnection connection, string sql, params object[] values)
    {
        await using var command = new NpgsqlCommand(sql, connection);
        foreach (var value in values)
            command.Parameters.AddWithValue(value);
        return await command.ExecuteNonQueryAsync();
    }

    public static Task<int> WorkAsync(NpgsqlConnection connection) => ExecuteAsync(connection,
        "UPDATE stock_item SET reserved = reserved + 1 WHERE id = $1", Random.Shared.Next(10_000));

    public static async Task BareAsync(NpgsqlDataSource source)
    {
        await using var connection = await source.OpenConnectionAsync();
        await using var transaction = await connection.BeginTransactionAsync();
        const string insert = "INSERT INTO plain_inbox VALUES ($1, $2) ON CONFLICT DO NOTHING";
        if (await ExecuteAsync(connection, insert, $"{Guid.NewGuid()}", Consumer) == 1)
            await WorkAsync(connection);
        await transaction.CommitAsync();
    }

    // A runner whose loops make their first queries, and then sleep.
    // destination: where its handler sends a message, which is "event", "effect" or null.
    public static InboxRunner QuietRunner(NpgsqlDataSource source, string? destination) => new(source, Consumer,
        async (work, cancellation) =>
        {
            await WorkAsync(work.Connection);
            if (destination != null)
                await work.Outbox.SendAsync(destination, Body, null, cancellation);
        }, NullLogger.Instance, new()
        {
            Slots = 1,
            Interval = TimeSpan.FromHours(1),
            Publisher = (_, _) => Task.CompletedTask,
            Effects = new Dictionary<string, InboxEffect> { ["effect"] = new((_, _) => Task.CompletedTask) },
        });
}

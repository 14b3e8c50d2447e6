// The consumers that test/examples/e2e/test_migration.py moves to idem_inbox:
//     OldConsumer QUEUE
// The queue's name serves as the consumer's name.
using Npgsql;

await (args[0] switch
{
    OwnTable.Queue => OwnTable.RunAsync(),
    WolverineInbox.Queue => WolverineInbox.RunAsync(),
    CapStore.Queue => CapStore.RunAsync(),
    _ => throw new ArgumentException(args[0]),
});

static class Servers
{
    public static readonly string Database = Environment.GetEnvironmentVariable("NPGSQL")!;
    public static readonly Uri Broker = new(Environment.GetEnvironmentVariable("AMQP_URL")!);
}

// as examples/publish.py has it
public record Event(Order Data);

public record Order(int Order_id, string Title, int Copies)
{
    public async Task ReserveAsync(string consumer)
    {
        await using var connection = new NpgsqlConnection(Servers.Database);
        await connection.OpenAsync();
        await using var command = new NpgsqlCommand("INSERT INTO reservation VALUES ($1, $2, $3, $4)", connection)
        {
            Parameters =
            {
                new() { Value = consumer }, new() { Value = Order_id },
                new() { Value = Title }, new() { Value = Copies },
            }
        };
        await command.ExecuteNonQueryAsync();
    }
}

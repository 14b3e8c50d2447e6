using Npgsql;

// Processes messages one at a time, for ../dotnet_instructions.sh. In each of the pool's sessions,
// callgrind counts from one call of pg_sleep() to the next.
static class InstructionCount
{
    const int PoolSize = 3;

    // workload: bare, runner, event or effect.
    public static async Task RunAsync(string connectionString, string workload, int messages)
    {
        await using var source = NpgsqlDataSource.Create($"{connectionString};Maximum Pool Size={PoolSize};Timeout=0");
        await using var runner = Workloads.QuietRunner(source, workload is "event" or "effect" ? workload : null);
        foreach (var count in new[] { 0, 100, messages })
        {
            for (var i = 0; i < count; i++)
                await (workload == "bare" ? Workloads.BareAsync(source) : Workloads.DeliverAsync(runner));
            await MarkAsync(source);
        }
    }

    static async Task MarkAsync(NpgsqlDataSource source)
    {
        var connections = await Task.WhenAll(
            Enumerable.Range(0, PoolSize).Select(_ => source.OpenConnectionAsync().AsTask()));
        foreach (var connection in connections)
            await using (connection)
                await Workloads.ExecuteAsync(connection, "SELECT pg_sleep(0)");
    }
}

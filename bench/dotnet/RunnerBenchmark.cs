// The runner against a bare loop with a plain inbox table. Prints the rows of a Markdown table.
using System.Diagnostics;
using IdemInbox;
using Microsoft.Extensions.Logging.Abstractions;
using Npgsql;
using static Workloads;

sealed class RunnerBenchmark(string connectionString, int rounds, int messages)
{
    const string Consumer = Workloads.Consumer;
    const int Slots = 10;

    readonly NpgsqlDataSource database = NpgsqlDataSource.Create(connectionString);
    TaskCompletionSource? drained;
    int lettersLeft;

    public async Task MeasureCostsAsync()
    {
        await CountRoundTripsAsync();
        await using var runner = RunnerOn(database);
        await RateAsync(10_000, () => DeliverAsync(runner));
        var early = GC.GetTotalMemory(forceFullCollection: true) / 1e6;
        await RateAsync(40_000, () => DeliverAsync(runner));
        var late = GC.GetTotalMemory(forceFullCollection: true) / 1e6;
        Print("heap after 50,000 messages / after 10,000, MB", late, early, late / early, "F2");
    }

    public async Task MeasureRatesAsync()
    {
        await using var runner = RunnerOn(database);
        // The runner's prepared statements would change how a shared pool resets connections.
        await using var bareDatabase = NpgsqlDataSource.Create(connectionString);
        Task<double> LiveRate() => RateAsync(messages, () => DeliverAsync(runner));
        await CompareAsync("messages per second / a bare loop", LiveRate,
            () => RateAsync(messages, () => BareAsync(bareDatabase)));
        await CompareAsync("replayed letters per second / new messages",
            () => DrainAsync(runner), LiveRate);
    }

    // As in the pool that RabbitConsumer creates.
    public async Task MeasureWithoutResetAsync()
    {
        await using var source = NpgsqlDataSource.Create($"{connectionString};No Reset On Close=true");
        await using var runner = RunnerOn(source);
        await using var bareDatabase = NpgsqlDataSource.Create(connectionString);
        await CompareAsync("messages per second with `No Reset On Close` / a bare loop without it",
            () => RateAsync(messages, () => DeliverAsync(runner)),
            () => RateAsync(messages, () => BareAsync(bareDatabase)));
        await CompareAsync("messages per second / a bare loop, both with `No Reset On Close`",
            () => RateAsync(messages, () => DeliverAsync(runner)),
            () => RateAsync(messages, () => BareAsync(source)));
    }

    static async Task<double> RateAsync(int count, Func<Task> handle)
    {
        var clock = Stopwatch.StartNew();
        await Parallel.ForAsync(0, count, new ParallelOptions { MaxDegreeOfParallelism = Slots },
            async (_, _) => await handle());
        return count / clock.Elapsed.TotalSeconds;
    }

    static void Print(string name, double ours, double theirs, double ratio, string format) =>
        Console.WriteLine($"| {name} | {ours.ToString(format, null)} | " +
            $"{theirs.ToString(format, null)} | {ratio:F2} |");

    InboxRunner RunnerOn(NpgsqlDataSource source) => new(source, Consumer,
        async (work, _) =>
        {
            await WorkAsync(work.Connection);
            if (work.TryNumber > 1 && Interlocked.Decrement(ref lettersLeft) == 0)
                drained!.SetResult();
        }, NullLogger.Instance, new()
        {
            Slots = Slots,
            Publisher = (_, _) => Task.CompletedTask,
        });

    async Task CountRoundTripsAsync()
    {
        using var relay = new RoundTripCounter(connectionString);
        await using var source = NpgsqlDataSource.Create(relay.ConnectionString);
        async Task<double> CountAsync(Func<Task> handle)
        {
            var counts = new List<int>();
            for (var i = 0; i < 201; i++)
            {
                var before = relay.Count;
                await handle();
                counts.Add(relay.Count - before);
            }
            return counts.Order().ElementAt(counts.Count / 2);
        }

        var theirs = await CountAsync(() => BareAsync(source));
        (string Name, string? Destination)[] handlers =
        [
            ("round trips per message / a bare loop", null), ("the same, publishing one message", "event"),
            ("the same, performing one effect", "effect"),
        ];
        foreach (var (name, destination) in handlers)
        {
            await using var runner = QuietRunner(source, destination);
            var ours = await CountAsync(() => DeliverAsync(runner));
            Print(name, ours, theirs, ours / theirs, "F0");
        }
    }

    async Task<double> DrainAsync(InboxRunner runner)
    {
        (drained, lettersLeft) =
            (new(TaskCreationOptions.RunContinuationsAsynchronously), messages);
        await using var connection = await database.OpenConnectionAsync();
        await ExecuteAsync(connection, """
            SELECT count(idem_fail(gen_random_uuid(), $1, 'failed', $2, retry => false))
            FROM generate_series(1, $3)
            """, Consumer, Body, messages);
        await ExecuteAsync(connection, "SELECT idem_replay($1)", Consumer);
        var clock = Stopwatch.StartNew();
        await runner.ReceiveAsync(new(Guid.NewGuid(), Body));   // wakes the retry loop
        await drained.Task;
        return messages / clock.Elapsed.TotalSeconds;
    }

    async Task CompareAsync(string name, Func<Task<double>> ours, Func<Task<double>> theirs)
    {
        var (a, b, ratio) = await Rounds.AlternateAsync(rounds, ours, theirs);
        Print(name, a, b, ratio, "F0");
    }
}

// What Consumer.cs tells the broker. The end-to-end tests kill it and send it bad messages.
using System.Collections.Concurrent;
using System.Diagnostics;
using Bookstore;
using IdemInbox;
using Microsoft.Extensions.Diagnostics.HealthChecks;
using Microsoft.Extensions.Logging;
using Microsoft.Extensions.Logging.Abstractions;
using Npgsql;

public class ConsumerTests(Database test)
{
    const string Order = """{"data": {"order_id": 1, "title": "Dune", "copies": 2}}""";

    sealed class Warnings : ConcurrentQueue<Exception?>, ILogger<Consumer>
    {
        public IDisposable? BeginScope<TState>(TState state) where TState : notnull => null;

        public bool IsEnabled(LogLevel logLevel) => logLevel == LogLevel.Warning;

        public void Log<TState>(LogLevel logLevel, EventId eventId, TState state, Exception? exception, Func<TState, Exception?, string> formatter)
        {
            if (IsEnabled(logLevel))
                Enqueue(exception);
        }
    }

    static Consumer Start(TestQueue queue, Handler handle, ushort atOnce = 1, ILogger<Consumer>? log = null)
    {
        var consumer = new Consumer(
            TestQueue.BrokerOfConsumers, queue.Name, handle, log ?? NullLogger<Consumer>.Instance, atOnce, schema: "public");
        _ = consumer.StartAsync(default);
        return consumer;
    }

    Task<long> Reservations(TestQueue queue) =>
        test.AskAsync<long>("SELECT count(*) FROM reservation WHERE consumer = $1", queue.Name);

    // The second message is delivered when the first one has been answered. It is not answered itself,
    // and so is there again when the consumer has stopped.
    static async Task<Activity> AnswerAsync(Func<Outcome> handle, uint later, uint dead)
    {
        await using var queue = await TestQueue.CreateAsync(comesBack: false);
        Activity? activity = null;
        using var listener = new ActivityListener
        {
            ShouldListenTo = source => source.Name == "IdemInbox" || source.Name.StartsWith("RabbitMQ.Client"),
            Sample = (ref _) => ActivitySamplingResult.AllData,
            ActivityStopped = stopped => activity ??= stopped.Source.Name == "IdemInbox" ? stopped : null,
        };
        ActivitySource.AddActivityListener(listener);

        using var sender = new Activity("sender").Start();
        await queue.PublishAsync("first");
        sender.Stop();
        await queue.PublishAsync("second");
        var second = new TaskCompletionSource();
        using var consumer = Start(queue, async (claim, stopping) =>
        {
            if (claim.MessageId is "first")
                return handle();
            second.SetResult();
            await Task.Delay(Timeout.Infinite, stopping);
            return Outcome.Claimed;
        });
        await second.Task.WaitAsync(TimeSpan.FromMinutes(1));
        await consumer.StopAsync(default);
        await Wait.UntilAsync(async () => await queue.CountAsync() == (1, later, dead));
        Assert.Equal(queue.Name, activity!.GetTagItem("idem_inbox.consumer"));
        Assert.Equal(sender.TraceId, activity.TraceId);
        return activity;
    }

    [Theory]
    [InlineData(Outcome.Claimed, 0, 0)]
    [InlineData(Outcome.Duplicate, 0, 0)]
    [InlineData(Outcome.Busy, 1, 0)]
    [InlineData(Outcome.InProgress, 1, 0)]
    [InlineData(Outcome.NeedsReconciliation, 1, 0)]
    [InlineData(Outcome.Mismatch, 0, 1)]
    public async Task Answer_to_an_outcome(Outcome outcome, uint later, uint dead)
    {
        var activity = await AnswerAsync(() => outcome, later, dead);
        Assert.Equal($"{outcome}", activity.GetTagItem("idem_inbox.outcome"));
    }

    [Theory]
    [InlineData("22P02", 0, 1)]
    [InlineData("23514", 0, 1)]
    [InlineData("40001", 1, 0)]
    [InlineData("57P01", 1, 0)]
    public async Task Answer_to_an_error(string state, uint later, uint dead)
    {
        var activity = await AnswerAsync(() => throw new PostgresException("", "", "", state), later, dead);
        Assert.Equal(ActivityStatusCode.Error, activity.Status);
    }

    // An outage of the database says nothing about the message, so it does not use up the budget.
    [Theory]
    [InlineData("P0001", 5, 1)]
    [InlineData("42703", 5, 1)]
    [InlineData("57P03", 20, 0)]
    [InlineData("25006", 20, 0)]
    public async Task Retry_budget(string state, int expected, uint dead)
    {
        await using var queue = await TestQueue.CreateAsync();
        await queue.PublishAsync("1");
        var tries = 0;
        using var consumer = Start(queue, async (_, _) =>
            ++tries < 20 ? throw new PostgresException("", "", "", state) : Outcome.Claimed);
        await Wait.UntilAsync(async () => tries == 20 || await queue.CountAsync() == (0, 0, 1));
        Assert.Equal((expected, dead), (tries, (await queue.CountAsync()).Item3));
    }

    [Theory]
    [InlineData(false, null)]
    [InlineData(true, null)]
    [InlineData(true, "public")]
    public async Task A_missing_inbox_does_not_use_up_the_budget(bool atOnce, string? schema)
    {
        await using var queue = await TestQueue.CreateAsync();
        await queue.PublishAsync("1", Order);
        var handle = atOnce ? Handlers.AtOnce(test.Source) : Handlers.WithEfCore(Database.Options());
        var tries = 0;
        using var consumer = Start(queue,
            (claim, stopping) => handle(claim with { Schema = ++tries < 10 ? "missing" : schema }, stopping));
        await Wait.UntilAsync(async () => await Reservations(queue) == 1 || await queue.CountAsync() == (0, 0, 1));
        Assert.Equal(1, await Reservations(queue));
    }

    // This copy of the bookstore finds its libraries where the tests do.
    static Process Run(params TestQueue[] queues) => Process.Start(
        new ProcessStartInfo("dotnet",
            ["exec", "--runtimeconfig", AppContext.BaseDirectory + "Tests.runtimeconfig.json",
                "--depsfile", AppContext.BaseDirectory + "Tests.deps.json",
                typeof(Consumer).Assembly.Location, .. queues.Select(queue => queue.Name)])
        {
            Environment = { ["NPGSQL"] = Database.Name, ["INBOX_SCHEMA"] = "public", ["Logging__LogLevel__Default"] = "Warning" },
        })!;

    static async Task Kill(Process process)
    {
        process.Kill();     // SIGKILL
        await process.WaitForExitAsync();
    }

    [Fact]
    public async Task Two_queues_in_one_process()
    {
        await using var one = await TestQueue.CreateAsync();
        await using var other = await TestQueue.CreateAsync();
        await one.PublishAsync("1", Order);
        await other.PublishAsync("1", Order);
        var process = Run(one, other);
        try
        {
            await Wait.UntilAsync(async () => (await Reservations(one), await Reservations(other)) == (1, 1));
        }
        finally
        {
            await Kill(process);
        }
    }

    [Fact]
    public async Task Queue_goes_and_comes_back()
    {
        await using var queue = await TestQueue.CreateAsync();
        var warnings = new Warnings();
        using var consumer = Start(queue, Handlers.WithNpgsql(test.Source), log: warnings);
        await queue.PublishAsync("1", Order);
        await Wait.UntilAsync(async () => await Reservations(queue) == 1);
        await queue.DeleteAsync();
        await Wait.UntilAsync(async () => !warnings.IsEmpty);
        await queue.DeclareAsync();
        await queue.PublishAsync("2", Order);
        await Wait.UntilAsync(async () => await Reservations(queue) == 2);
    }

    [Theory]
    [InlineData(false)]
    [InlineData(true)]
    public async Task Comes_again_without_a_queue_for_later_and_from_the_dead(bool wasDead)
    {
        await using var queue = await TestQueue.CreateAsync();
        if (!wasDead)
            await queue.DeleteAsync(".retry");
        // what the broker notes of a message that has expired in the queue
        var death = new Dictionary<string, object?>
        {
            ["queue"] = queue.Name, ["reason"] = "expired", ["count"] = 1L, ["exchange"] = "",
            ["routing-keys"] = new List<object> { queue.Name },
        };
        await queue.PublishAsync("1", headers: wasDead ? new() { ["x-death"] = new List<object> { death } } : null);
        var again = new TaskCompletionSource();
        var deliveries = 0;
        using var consumer = Start(queue, (_, _) =>
        {
            if (++deliveries == 2)
                again.SetResult();
            return Task.FromResult(deliveries == 1 ? Outcome.Busy : Outcome.Claimed);
        });
        await again.Task.WaitAsync(TimeSpan.FromMinutes(1));
    }

    [Fact]
    public async Task Health()
    {
        async Task<HealthStatus> Check(NpgsqlDataSource database)
        {
            var check = new InboxHealthCheck(database);
            return (await check.CheckHealthAsync(new()
            {
                Registration = new("inbox", check, HealthStatus.Unhealthy, null),
            })).Status;
        }

        Assert.Equal(HealthStatus.Healthy, await Check(test.Source));
        await test.ExecuteAsync("DROP ROLE IF EXISTS stranger; CREATE ROLE stranger LOGIN");
        await using (var stranger =
            NpgsqlDataSource.Create(Database.Name + ";Username=stranger;Pooling=false"))
        {
            Assert.Equal(HealthStatus.Unhealthy, await Check(stranger));
            await test.ExecuteAsync("GRANT EXECUTE ON FUNCTION idem_claim TO stranger");
            Assert.Equal(HealthStatus.Unhealthy, await Check(stranger));
            await test.ExecuteAsync("GRANT EXECUTE ON FUNCTION idem_finish TO stranger");
            Assert.Equal(HealthStatus.Healthy, await Check(stranger));
            Assert.Equal(Outcome.Claimed,
                await stranger.ProcessAsync(new(1, "stranger"), _ => Task.CompletedTask));
        }
        await test.ExecuteAsync("DROP OWNED BY stranger");
        await test.ExecuteAsync("DROP ROLE stranger");
    }
}

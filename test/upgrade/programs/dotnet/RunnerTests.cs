using System.Collections.Concurrent;
using Npgsql;

namespace Programs;

public sealed class RunnerTests : ProgramBase
{
    [Fact]
    public async Task The_callers_context_reaches_handler_and_publisher_but_not_the_retry_loop()
    {
        var (tenant, seen) = (new AsyncLocal<string> { Value = "north" }, new ConcurrentQueue<string?>());
        await using var runner = Runner(async (work, _) =>
        {
            seen.Enqueue(tenant.Value);
            await work.Outbox.SendTextAsync("next", "", null, default);
        }, new() { Publisher = async (_, _) => seen.Enqueue(tenant.Value) });
        await runner.HandleAsync(Message("1"));
        await runner.ReceiveAsync(Message("2"));
        await UntilAsync(() => seen.Count == 4);
        Assert.Equal(["north", "north", null, null], seen);
    }

    [Fact]
    public async Task Cancelling_a_call_leaves_its_running_handler_alone()
    {
        using var caller = new CancellationTokenSource();
        await using var runner = Runner(async (_, cancellation) =>
        {
            await caller.CancelAsync();
            cancellation.ThrowIfCancellationRequested();
        });
        await runner.HandleAsync(Message("1"), caller.Token);
        Assert.Empty(Log.Problems);
        await Assert.ThrowsAsync<OperationCanceledException>(() => runner.HandleAsync(Message("2"), caller.Token));
    }

    [Fact]
    public async Task Dispose_cancels_handlers_and_refuses_later_calls()
    {
        var running = new TaskCompletionSource<CancellationToken>();
        await using var runner = Runner((_, cancellation) =>
        {
            running.SetResult(cancellation);
            return Task.Delay(Timeout.Infinite, cancellation);
        });
        var handling = runner.HandleAsync(Message("1"));
        var token = await running.Task.WaitAsync(TimeToWait, CancellationToken.None);
        runner.Dispose();
        Task[] calls =
        [
            handling, runner.StartAsync(default), runner.WaitUntilReadyAsync(),
            runner.HandleAsync(Message("2")), runner.ReceiveAsync(Message("3")),
        ];
        foreach (var call in calls)
            await Assert.ThrowsAsync<RunnerStoppingException>(() => call);
        await UntilAsync(() => token.IsCancellationRequested);
    }

    [Fact]
    public async Task A_message_without_an_id_shows_its_payload_and_reason()
    {
        await using var runner = Runner(DoNothing);
        await runner.HandleAsync(Message(null, "order"));
        Assert.Equal(
            "substitute: parked \"order\" id '': InvalidMessageException: The message id is missing or is not text.",
            await LetterAsync("concat_ws(' ', left(message_id, 11), state, payload, error)"));
    }

    [Fact]
    public async Task A_letter_has_only_its_own_headers()
    {
        await using var runner = Runner((_, _) => throw new InvalidMessageException());
        await runner.HandleAsync(new("1", [], [new("tenant", "north")]));
        Assert.Equal("""{"tenant": "north"}""", await LetterAsync("headers::text"));
    }

    [Fact]
    public async Task A_runner_without_a_publisher_leaves_its_messages_to_another_sweeper()
    {
        await using var runner = Runner(
            (work, cancellation) => work.Outbox.SendTextAsync("next", "", null, cancellation),
            new() { SweepAfter = TimeSpan.Zero });
        await runner.HandleAsync(Message("1"));
        Assert.Equal(1, await Source.SweepAsync(Name, (_, _) => Task.CompletedTask, TimeSpan.Zero));
        Assert.Empty(Log.Problems);
    }

    [Fact]
    public async Task A_handlers_error_leaves_the_shared_pool_alone()
    {
        await using var runner = Runner((_, _) => throw new NpgsqlException("another database", new IOException()));
        var backend = await SqlAsync("SELECT pg_backend_pid()");
        await runner.HandleAsync(Message("1"));
        Assert.Equal(1L, await SqlAsync("SELECT count(*) FROM pg_stat_activity WHERE pid = $1", backend!));
    }

    [Fact]
    public async Task Two_instances_of_one_handler_class_are_replicas()
    {
        await using InboxRunner first = Runner(new Handler().HandleAsync), second = Runner(new Handler().HandleAsync);
        await first.StartAsync();
        await second.StartAsync();
        Assert.Empty(Log.Problems);
    }

    Task<object?> LetterAsync(string column) =>
        SqlAsync($"SELECT {column} FROM idem_dead_letters WHERE consumer = $1", Name);

    sealed class Handler : IInboxHandler
    {
        public Task HandleAsync(InboxWork work, CancellationToken cancellation) => Task.CompletedTask;
    }
}

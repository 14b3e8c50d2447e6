// The sweeper on a bad day.
using System.Collections.Concurrent;
using IdemInbox;

namespace Packages;

public class SweeperOnExtension(ExtensionEdition edition) : SweeperTests(edition);

public class SweeperOnPortable(PortableEdition edition) : SweeperTests(edition);

public abstract class SweeperTests(Edition edition) : VerdictsBase(edition)
{
    static readonly TimeSpan Age = TimeSpan.FromMilliseconds(1);

    readonly ConcurrentQueue<string> published = [];

    async Task Publish(UnsentMessage message, CancellationToken cancellation) => published.Enqueue(message.Destination);

    // Messages of as many claims, as a process leaves them that is killed after its commits.
    async Task Strand(string destination, int count, int size = 1)
    {
        var consumer = Consumer((work, token) => work.Outbox.SendAsync(destination, new byte[size], null, token));
        await consumer.HandleBatchAsync([.. Enumerable.Range(0, count).Select(number => Message($"{destination}-{number}"))]);
        await Ask("SELECT idem_age('1 s')");
    }

    Task<object?> Unsent(string what) =>
        Ask($"SELECT {what} FROM idem_outbox JOIN idem_consumer USING (consumer_id) WHERE name = $consumer");

    [Theory]
    [InlineData("the consumer's sweep")]
    [InlineData("the consumer's duplicate")]
    [InlineData("the client's sweep")]
    [InlineData("the client's duplicate")]
    public async Task An_effects_message_is_left_to_a_runner(string by)
    {
        await Ask("""
            SELECT idem_claim('1', $consumer);
            SELECT idem_send_text(destination, '10', headers::jsonb) FROM (VALUES
                ('before', NULL), ('charge', '{"$idem_send": {"idempotency_key": "first"}}'), ('behind', NULL)) v (destination, headers);
            SELECT idem_complete()
            """);
        await Ask("SELECT idem_age('1 s')");
        var consumer = Consumer(Throws(new FormatException()), options => options.Publisher = Publish);
        await (by switch
        {
            "the consumer's sweep" => consumer.SweepAsync(Age),
            "the consumer's duplicate" => consumer.HandleAsync(Message("1")),
            "the client's sweep" => Client.SweepAsync(Name, Publish, Age),
            _ => (Task)Client.ProcessAsync(new("1", Name), (_, _) => Task.CompletedTask, Publish),
        });
        Assert.Equal(["before"], published);
        Assert.Equal((2L, 0L), (await Unsent("count(*)"), await Unsent("count(error)")));
    }

    [Fact]
    public async Task Many_failing_messages_do_not_block_the_others()
    {
        await Strand("deleted", 250);
        await Strand("healthy", 20);
        var consumer = Consumer(Throws(new FormatException()), options =>
        {
            options.PublishTimeout = TimeSpan.FromHours(1);
            options.Publisher = (message, cancellation) =>
                message.Destination == "deleted" ? throw new IOException("no such topic") : Publish(message, cancellation);
        });
        await Assert.ThrowsAsync<AggregateException>(() => consumer.SweepAsync(Age));
        Assert.Equal(20, published.Count);
        Assert.Equal(250L, await Unsent("count(*) FILTER (WHERE error = 'IOException: no such topic')"));
    }

    [Fact]
    public async Task A_publish_holds_no_transaction_and_ends_at_the_timeout()
    {
        await Strand("hangs", 1);
        Task<object?>? open = null;
        var consumer = Consumer(Throws(new FormatException()), options =>
        {
            options.PublishTimeout = TimeSpan.FromMilliseconds(200);
            options.Publisher = (_, _) =>
            {
                open = Ask("SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND state = 'idle in transaction'");
                open.Wait(CancellationToken.None);
                return new TaskCompletionSource().Task;     // and ignores its token
            };
        });
        var error = await Assert.ThrowsAsync<AggregateException>(() => consumer.SweepAsync(Age));
        Assert.IsType<TimeoutException>(error.InnerException);
        Assert.Equal(0L, await open!);
        Assert.StartsWith("TimeoutException", (string?)await Unsent("error"));
    }

    [Fact]
    public async Task A_sweep_gives_up_while_the_broker_is_down()
    {
        await Strand("hangs", 50);
        var consumer = Consumer(Throws(new FormatException()), options =>
            (options.PublishTimeout, options.Publisher) = (TimeSpan.FromMilliseconds(100), (_, token) => Task.Delay(-1, token)));
        await Assert.ThrowsAsync<AggregateException>(() => consumer.SweepAsync(Age));
        Assert.InRange((long)(await Unsent("count(error)"))!, 1, 2);
    }

    [Theory]
    [InlineData("NULL")]
    [InlineData("n::text")]
    public async Task A_sweep_takes_many_messages_at_once_and_publishes_one_at_a_time(string orderingKey)
    {
        await Strand("out", 1);
        await Ask($"SELECT idem_enqueue($consumer, 'out', '', ordering_key => {orderingKey}) FROM generate_series(1, 9) n");
        await Ask("SELECT idem_age('1 s')");
        var (running, calls) = (0, new ConcurrentQueue<(int Running, long Taken)>());
        Assert.Equal(10, await Client.SweepAsync(Name, async (_, _) =>
        {
            calls.Enqueue((Interlocked.Increment(ref running), (long)(await Unsent("count(*) FILTER (WHERE failures > 0)"))!));
            Interlocked.Decrement(ref running);
        }, Age));
        Assert.Equal(1, calls.Max(call => call.Running));
        Assert.InRange(calls.Max(call => call.Taken), 9, 10);
    }

    [Fact]
    public async Task A_batch_is_limited_in_bytes()
    {
        await Strand("large", 10, 4 << 20);
        object? taken = null;
        Assert.Equal(10, await Client.SweepAsync(Name, async (_, _) => taken ??= await Unsent("count(*) FILTER (WHERE failures > 0)"), Age));
        Assert.InRange((long)taken!, 1, 5);
    }

    [Fact]
    public async Task What_went_out_is_deleted_when_a_sweep_is_stopped()
    {
        await Strand("out", 5);
        using var stopping = new CancellationTokenSource();
        await Assert.ThrowsAnyAsync<OperationCanceledException>(() => Client.SweepAsync(Name, async (message, cancellation) =>
        {
            if (published.Count == 3)
            {
                await stopping.CancelAsync();
                await Task.Delay(Timeout.Infinite, cancellation);
            }
            await Publish(message, cancellation);
        }, Age, stopping.Token));
        Assert.Equal(2L, await Unsent("count(*) FILTER (WHERE error IS NULL)"));
    }

    [Fact]
    public async Task A_position_first_publishes_all_that_earlier_ones_left()
    {
        InboxHandler sends = (work, token) => work.Outbox.SendTextAsync(work.Message.Id, "", null, token);
        ConsumedMessage[] poll = [.. Enumerable.Range(0, 250).Select(i => ConsumedMessage.AtPosition("s", i, i == 0 ? null : i - 1, []))];
        await Consumer(sends).HandleBatchAsync(poll[..^1]);
        await Consumer(sends, options => options.Publisher = Publish).HandleAsync(poll[^1]);
        Assert.Equal(poll.Select(message => message.Id), published);
    }

    [Fact]
    public async Task Two_sweepers_whose_publishes_fail_keep_the_order_of_each_stream()
    {
        string[] streams = ["s", "t", "u"];
        var sender = Consumer((work, token) => work.Outbox.SendTextAsync(work.Message.Id, "", null, token));
        for (var position = 0; position < 20; position++)
            foreach (var stream in streams)
                await sender.HandleAsync(ConsumedMessage.AtPosition(stream, position, position == 0 ? null : position - 1, []));

        var refused = new ConcurrentDictionary<string, bool>();
        Task Sweep() => Record.ExceptionAsync(() => Client.SweepAsync(Name, (message, cancellation) =>
            message.Destination[^1] is '1' or '6' && refused.TryAdd(message.Destination, true)
                ? throw new IOException() : Publish(message, cancellation), Age)).AsTask();
        await Wait.UntilAsync(async () =>
        {
            await Ask("SELECT idem_age('11 min')");
            await Task.WhenAll(Sweep(), Sweep());
            return await Unsent("count(*)") is 0L;
        });
        foreach (var stream in streams)
            Assert.Equal(Enumerable.Range(0, 20).Select(position => $"{stream}@{position}"), published.Where(id => id[0] == stream[0]));
    }
}

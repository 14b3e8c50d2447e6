// InboxConsumer with nested errors, typed headers, and handlers and publishers that hang.
using System.Globalization;
using IdemInbox;
using Npgsql;

namespace Packages;

public class ConsumerBadDayTests(ExtensionEdition edition) : VerdictsBase(edition)
{
    public static Dictionary<string, object?> TypedHeaders() => new()
    {
        ["int"] = 7,
        ["long"] = 7L,
        ["whole double"] = 1e15,
        ["float"] = 0.1f,
        ["decimal"] = 1.10m,
        ["guid"] = Guid.Parse("0192f0c1-7b1e-7cc2-9d5e-5d0f2b8f6c11"),
        ["date"] = new DateTime(2026, 1, 2, 3, 4, 5, DateTimeKind.Utc),
        ["text"] = "7",
        ["bytes"] = new byte[] { 0, 255 },
        ["nested"] = new List<object?> { "a", new Dictionary<string, object?> { ["n"] = (byte)1 } },
    };

    [Theory]
    [MemberData(nameof(ErrorVector.Names), MemberType = typeof(ErrorVector))]
    public async Task A_nested_error_is_judged_as_in_the_other_packages(string name)
    {
        var (vector, tries) = (ErrorVector.Named(name), 0);
        var consumer = Consumer(async (_, _) =>
        {
            if (++tries == 1 || !vector.IsConflict)
                throw vector.Error;
        }, options => options.RetryFor = TimeSpan.FromHours(vector.Judgment == "later" ? 0 : 1));
        var result = await consumer.HandleAsync(Message("a"));
        Assert.Equal(vector.Judgment switch
        {
            _ when vector.IsConflict => (Verdict.Ack, 2, ""),
            "invalid" => (Verdict.Dead, 1, "parked"),
            "failure" => (Verdict.Dead, 3, "retrying"),
            _ => (Verdict.Retry, 1, ""),
        }, (result.Verdict, tries, await States()));
    }

    [Fact]
    public async Task A_retry_gets_headers_of_the_same_types()
    {
        var forged = TypedHeaders().Append(new("$idem_no_body", true));
        await Consumer(Throws(new InvalidMessageException())).HandleAsync(new("a", [], forged));
        await Ask("SELECT idem_replay($consumer)");
        InboxWork? retry = null;
        await Consumer(async (work, _) => retry = work).RetryDueAsync();
        Assert.Equal((2, 0), (retry!.TryNumber, retry.Message.Body?.Length));
        Assert.Equal(TypedHeaders(), retry.Message.Headers);
    }

    [Theory]
    [InlineData(10, 0)]
    [InlineData(1, 10)]
    public async Task A_message_that_the_broker_drops_is_listed_and_retried(
        int tries, long deliveries)
    {
        var message = new ConsumedMessage("a", [65], [new("x-delivery-count", deliveries)]);
        for (var i = 0; i < tries; i++)
        {
            Assert.Equal("", await States());
            var result = await Consumer(Throws(new TimeoutException())).HandleAsync(message);
            Assert.Equal(Verdict.Retry, result.Verdict);
        }
        var consumer = Consumer((work, _) => Reserve(work.Connection, work.Message.Body![0]));
        await Ask("SELECT idem_age('1 min')");
        Assert.Equal(("retrying", 0), (await States(), await consumer.RetryDueAsync()));
        await Ask("SELECT idem_age('5 min')");
        Assert.Equal((1, "65"), (await consumer.RetryDueAsync(), await Orders()));
    }

    [Fact]
    public async Task The_copy_kept_before_Retry_is_retried_unless_a_redelivery_comes_first()
    {
        await Consumer(Throws(new RetryLaterException()))
            .HandleBatchAsync([Message("1"), Message("2")]);
        var consumer = Consumer((work, _) =>
            Reserve(work.Connection, long.Parse(work.Message.Id, CultureInfo.InvariantCulture)));
        Assert.Equal(Outcome.Claimed, (await consumer.HandleAsync(Message("1"))).Outcome);
        Assert.Equal(0, await consumer.RetryDueAsync());
        await Ask("SELECT idem_age('6 min')");
        Assert.Equal((1, "1 2"), (await consumer.RetryDueAsync(), await Orders()));
    }

    [Fact]
    public async Task A_retry_that_hangs_holds_back_no_other()
    {
        await Ask("SELECT idem_fail('hangs', $consumer, '', ''), idem_replay($consumer)");
        await Ask("SELECT idem_fail('healthy', $consumer, '', '')");
        await Ask("SELECT idem_replay($consumer, ARRAY['healthy'])");
        using var stopping = new CancellationTokenSource();
        var running = Consumer((work, cancellation) => work.Message.Id == "hangs"
                ? Task.Delay(Timeout.Infinite, cancellation) : Reserve(work.Connection, 1),
            options => options.Interval = TimeSpan.FromMilliseconds(100)).RunAsync(stopping.Token);
        await Wait.UntilAsync(async () => await Orders() == "1");
        await stopping.CancelAsync();
        await Assert.ThrowsAnyAsync<OperationCanceledException>(() => running);
    }

    [Fact]
    public async Task A_publisher_that_never_confirms_times_out_and_holds_no_connection()
    {
        await using var source = NpgsqlDataSource.Create(Server.Name + ";Maximum Pool Size=1");
        Task? borrowing = null;
        var consumer = Consumer((work, token) => work.Outbox.SendTextAsync("out", "", null, token),
            options =>
            {
                options.PublishTimeout = TimeSpan.FromMilliseconds(100);
                options.Publisher = (_, _) =>
                {
                    borrowing = source.CreateCommand("SELECT").ExecuteNonQueryAsync(default);
                    borrowing.Wait(CancellationToken.None);
                    return new TaskCompletionSource().Task;
                };
            }, source);
        var result = await consumer.HandleAsync(Message("a")).WaitAsync(TimeSpan.FromMinutes(3));
        Assert.Equal(Verdict.Retry, result.Verdict);
        Assert.IsType<TimeoutException>(result.Error);
        await borrowing!;
    }
}

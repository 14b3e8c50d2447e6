// Which handlers that end InboxWork.Transaction are parked at once, and which are retried.
using IdemInbox;
using Npgsql;

namespace Packages;

public class EndedOnPortable(PortableEdition edition) : EndedTransactionTests(edition, efCore: false);

public class EndedWithEfCore(ExtensionEdition edition) : EndedTransactionTests(edition, efCore: true);

public abstract class EndedTransactionTests(Edition edition, bool efCore) : RunnerBase(edition, efCore)
{
    const string InSavepoint = "saves, takes, undoes, ";

    [Theory]
    [InlineData("takes, writes, commits", "")]
    [InlineData("takes, rolls back, writes", "1")]
    [InlineData("takes, rolls back, writes, sends", "1")]
    [InlineData("takes, disposes, writes, sends", "1")]
    [InlineData("takes, rolls back, writes, sends as a request", "1")]
    [InlineData("takes, rolls back, begins, writes, sends", "")]
    [InlineData("takes, rolls back, writes, tries to send, throws", "1")]
    [InlineData(InSavepoint + "rolls back, writes", "1")]
    [InlineData(InSavepoint + "disposes, writes, sends", "1")]
    public async Task A_handler_that_goes_on_is_parked(string steps, string orders)
    {
        await Runner(Does(steps)).HandleAsync(Order(1));
        Assert.Equal((orders, "parked"), (await Orders(), await States()));
        Assert.Contains("ended the claim's transaction", (string?)await Errors());
    }

    // The savepoint takes the package's guard with it, so only the inbox's own can refuse the commit.
    [Theory]
    [InlineData("commits", false)]
    [InlineData("commits", true)]
    [InlineData("commits, sends", false)]
    [InlineData("commits, throws", false)]
    [InlineData("commits, throws", true)]
    public async Task A_commit_after_the_first_use_was_undone_is_parked(string steps, bool isStored)
    {
        var runner = Runner(Does(InSavepoint + "writes, " + steps));
        await (isStored ? runner.ReceiveAsync(Order(1)) : runner.HandleAsync(Order(1)));
        await Wait.UntilAsync(() => Task.FromResult(Lines("message '1'").Length > 0));
        Assert.Equal(("", "parked"), (await Orders(), await States()));
        Assert.Contains("ended the claim's transaction", (string?)await Errors());
    }

    [Theory]
    [InlineData("takes, writes, sends, rolls back, throws")]
    [InlineData("takes, writes, disposes, throws")]
    [InlineData("takes, writes, rolls back, rolls back")]
    [InlineData(InSavepoint + "writes, rolls back, throws")]
    public async Task A_handler_that_rolls_back_and_throws_is_retried(string steps)
    {
        await Schedule("1 ms");
        await Runner((work, _) => DoAsync(work, work.TryNumber == 1 ? steps : "takes, writes"))
            .HandleAsync(Order(1));
        Assert.Empty(Lines("parked"));
        await UntilOrders(1);
    }

    [Fact]
    public async Task The_handlers_error_is_kept_but_does_not_decide()
    {
        await Runner(Does("takes, rolls back, tries to send, postpones")).HandleAsync(Order(1));
        Assert.Equal("parked", await States());
        Assert.Matches("ended the claim's transaction.*RetryLaterException: not yet", (string?)await Errors());
    }

    [Theory]
    [InlineData("takes, disposes, writes, sends", "1")]
    [InlineData("executes ROLLBACK, writes, sends", "1")]
    [InlineData("executes ROLLBACK, writes, begins, tries to send", "1")]
    public async Task A_consumer_parks_it_too(string steps, string orders)
    {
        var result = await Consumer(Does(steps)).HandleAsync(Order(1));
        Assert.Equal((Verdict.Dead, orders, "parked"), (result.Verdict, await Orders(), await States()));
    }

    [Fact]
    public async Task A_batch_parks_only_that_message()
    {
        var results = await Consumer((work, token) =>
            work.Message.Id == "1" ? DoAsync(work, "executes ROLLBACK, writes, sends") : Reserves(work, token))
            .HandleBatchAsync([Order(0), Order(1), Order(2)]);
        Assert.Equal([Verdict.Ack, Verdict.Dead, Verdict.Ack], results.Select(result => result.Verdict));
        Assert.Equal(("0 1 2", "parked"), (await Orders(), await States()));
    }

    InboxHandler Does(string steps) => (work, _) => DoAsync(work, steps);

    async Task DoAsync(InboxWork work, string steps)
    {
        NpgsqlTransaction transaction = null!;
        foreach (var step in steps.Split(", "))
            await (step switch
            {
                "takes" => Task.FromResult(transaction = work.Transaction),
                "saves" => new NpgsqlCommand("SAVEPOINT own", work.Connection).ExecuteNonQueryAsync(),
                "executes ROLLBACK" => new NpgsqlCommand("ROLLBACK", work.Connection).ExecuteNonQueryAsync(),
                "undoes" => transaction.RollbackAsync("own"),
                "writes" => Reserve(work.Connection, 1),
                "commits" => transaction.CommitAsync(),
                "rolls back" => transaction.RollbackAsync(),
                "disposes" => transaction.DisposeAsync().AsTask(),
                "begins" => work.Connection.BeginTransactionAsync().AsTask(),
                "sends" => work.Outbox.SendTextAsync("out", "sent"),
                "tries to send" => Task.WhenAny(work.Outbox.SendTextAsync("out", "sent")),
                "sends as a request" => work.Connection.SendAsync(Name, "out", []),
                "postpones" => Task.FromException(new RetryLaterException("not yet")),
                "throws" => Task.FromException(new HttpRequestException("503")),
                _ => throw new InvalidMessageException($"unknown step '{step}'"),
            });
    }
}

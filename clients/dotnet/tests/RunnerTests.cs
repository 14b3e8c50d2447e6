// What the runner does with one message, beyond clients/tests/contract.
// With EF Core, these also run through PgBouncer.
using System.Collections.Concurrent;
using Bookstore;
using Dapper;
using IdemInbox;
using Microsoft.EntityFrameworkCore;
using Microsoft.Extensions.DependencyInjection;
using Npgsql;

namespace Packages;

public class RunnerOnExtension(ExtensionEdition edition) : RunnerTests(edition);

public class RunnerWithEfCore(ExtensionEdition edition) : RunnerTests(edition, efCore: true);

public abstract class RunnerTests(Edition edition, bool efCore = false)
    : RunnerBase(edition, efCore)
{
    static readonly TimeSpan Short = TimeSpan.FromMilliseconds(300);

    [Theory]
    [InlineData(BodyComparison.Bytes, "body")]
    [InlineData(BodyComparison.Json, "{}")]
    [InlineData(BodyComparison.Json, "no JSON")]
    public async Task Every_kind_of_copy_takes_effect_once(BodyComparison comparison, string body)
    {
        var runner = Runner(Reserves, options => options.Fingerprint = comparison);
        foreach (var (id, first) in new[] { ("1", false), ("2", true) })
            foreach (var redelivered in new[] { first, true, false })
                await runner.HandleAsync(
                    new(id, Message(id, body).Body) { Redelivered = redelivered });
        await runner.ReceiveAsync(Message("3", body));
        await UntilOrders(3);
        await runner.ReceiveAsync(Message("3", body));
        Assert.Equal(("1 2 3", ""), (await Orders(), await States()));
        Assert.Empty(Logged);

        await runner.HandleAsync(Message("1", "2"));
        await runner.ReceiveAsync(Message("2", "2"));
        Assert.Equal(2L, await Ask("""
            SELECT count(payload) FROM idem_dead_letters
            WHERE consumer = $consumer AND state = 'mismatch'
            """));
    }

    [Theory]
    [InlineData(null, false)]
    [InlineData(null, true)]
    [InlineData(new byte[0], false)]
    [InlineData(new byte[] { 0, 255 }, true)]
    public async Task Every_try_sees_the_same_message(byte[]? body, bool redelivered)
    {
        await Schedule("10 ms");
        var tries = new ConcurrentQueue<InboxWork>();
        var runner = Runner((work, token) =>
        {
            tries.Enqueue(work);
            return work.TryNumber < 3 ? throw new IOException() : Reserves(work, token);
        });
        var headers = ConsumerBadDayTests.TypedHeaders().Append(new("other", DayOfWeek.Monday));
        await runner.HandleAsync(new(1, body, headers) { Redelivered = redelivered });
        await UntilOrders(1);
        Assert.Equal([1, 2, 3], tries.Select(work => work.TryNumber));
        Assert.All(tries, work =>
        {
            Assert.Equal(body, work.Message.Body);
            Assert.Equal(
                ConsumerBadDayTests.TypedHeaders().Append(new("other", "Monday")).ToDictionary(),
                work.Message.Headers);
        });
    }

    [Theory]
    [InlineData("SELECT 1 / 0", "parked")]
    [InlineData("SELECT * FROM missing", "retrying")]
    [InlineData("swallow SELECT * FROM missing", "retrying")]
    [InlineData("SELECT pg_terminate_backend(pg_backend_pid()), pg_sleep(60)", "retrying")]
    [InlineData("swallow SELECT pg_terminate_backend(pg_backend_pid()), pg_sleep(60)", "retrying")]
    [InlineData("INSERT INTO reservation VALUES ('', 1, 'fails at the commit')", "retrying")]
    [InlineData("ROLLBACK", "parked")]
    [InlineData("ROLLBACK; BEGIN", "parked")]
    public async Task A_failure_is_stored_with_nothing_of_its_work(string sql, string state)
    {
        await Runner(async (work, token) =>
        {
            await Reserves(work, token);
            var error = await Record.ExceptionAsync(
                () => work.Connection.ExecuteAsync(sql.Replace("swallow", "")));
            if (error != null && !sql.StartsWith("swallow", StringComparison.Ordinal))
                throw error;
        }).HandleAsync(Order(1));
        Assert.Equal(("", state), (await Orders(), await States()));
        await Ask("SELECT idem_replay($consumer)");
        await Until(
            "SELECT bool_and(failures > 1) FROM idem_dead_letters WHERE consumer = $consumer");
        Assert.Equal("", await Orders());
    }

    [Theory]
    [InlineData("awaits its token")]
    [InlineData("ignores its token")]
    [InlineData("blocks its thread")]
    [InlineData("runs a long query")]
    [InlineData("keeps a reader open")]
    [InlineData("has swallowed an error")]
    public async Task A_handler_that_hangs_loses_its_transaction_and_its_slot(string how)
    {
        var late = new TaskCompletionSource<Exception?>();
        var runner = Runner(async (work, token) =>
        {
            await Record.ExceptionAsync(async () =>
            {
                await Reserves(work, token);
                if (work.Message.Id == "1")
                    await HangAsync(how, work.Connection, token);
            });
            if (work.Message.Id != "1" || how == "awaits its token")
                return;
            await Gate.Task;
            // Both would reopen a closed connection, and write outside any transaction.
            late.SetResult(await Record.ExceptionAsync(() => EfCore
                ? work.Services.GetRequiredService<BookstoreContext>()
                    .Database.ExecuteSqlRawAsync(Edition.Insert(Name, 9))
                : work.Connection.ExecuteAsync(Edition.Insert(Name, 9))));
        }, options => options.TimeLimit = Short, "Maximum Pool Size=3");
        await runner.HandleAsync(Order(1)).WaitAsync(Patience);
        Assert.StartsWith(
            "TimeoutException: The handler passed its time limit", (string?)await Errors());
        await runner.HandleAsync(Order(2));
        await Until("""
            SELECT count(*) = 0 FROM pg_stat_activity
            WHERE datname = current_database() AND pid <> pg_backend_pid()
              AND xact_start < now() - interval '0.3 s'
            """);
        Gate.SetResult();
        if (how != "awaits its token")
            Assert.NotNull(await late.Task);
        await runner.HandleAsync(Order(3));
        // On a busy machine, these may pass the limit too.
        await Wait.UntilAsync(async () =>
            await Ask("SELECT idem_replay($consumer, '{2, 3}'::text[])") is 0L
                && await Orders() == "2 3");
    }

    [Fact]
    public async Task Shutdown_lets_handlers_finish_and_hands_the_rest_back()
    {
        var (started, cutOff) = (0, new CancellationTokenSource());
        var runner = Runner(async (work, token) =>
        {
            await Reserves(work, token);
            Interlocked.Increment(ref started);
            await (work.Message.Id == "1" ? Gate.Task : Task.Delay(Timeout.Infinite, token));
        }, options => (options.Slots, options.Grace) = (2, Patience));
        var finishes = runner.HandleAsync(Order(1));
        await runner.ReceiveAsync(Order(2));
        await Wait.UntilAsync(async () => started == 2);
        var waits = runner.HandleAsync(Order(3));

        var stopped = runner.StopAsync(cutOff.Token);
        await Assert.ThrowsAsync<RunnerStoppingException>(() => waits);
        Gate.SetResult();
        await finishes;
        await cutOff.CancelAsync();
        await stopped;
        Assert.Equal(("1", ""), (await Orders(), await States()));
        Assert.Equal("2 true",
            await Ask("SELECT message_id || ' ' || was_reported FROM idem_retry_take($consumer)"));
        await Assert.ThrowsAsync<RunnerStoppingException>(() => runner.ReceiveAsync(Order(4)));
    }

    async Task HangAsync(string how, NpgsqlConnection connection, CancellationToken token)
    {
        switch (how)
        {
            case "awaits its token":
                await Task.Delay(Timeout.Infinite, token);
                break;
            case "blocks its thread":
                Gate.Task.Wait(CancellationToken.None);
                break;
            case "runs a long query":
                await connection.ExecuteAsync(
                    "SET LOCAL statement_timeout = 0; SELECT pg_sleep(600)", commandTimeout: 0);
                break;
            case "keeps a reader open":
                var rows = new NpgsqlCommand("SELECT generate_series(1, 100000)", connection);
                var reader = await rows.ExecuteReaderAsync(CancellationToken.None);
                await reader.ReadAsync(CancellationToken.None);
                break;
            case "has swallowed an error":
                await connection.ExecuteAsync("SELECT 1 / 0");
                break;
        }
    }
}

// What scenarios.json cannot say about InboxConsumer: the errors of .NET, logs, pauses and hosting.
using System.Diagnostics;
using System.Net;
using System.Net.Sockets;
using System.Text;
using Bookstore;
using IdemInbox;
using Microsoft.EntityFrameworkCore;
using Microsoft.EntityFrameworkCore.Diagnostics;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Hosting;
using Microsoft.Extensions.Logging;
using Npgsql;

namespace Packages;

public class VerdictsOnExtension(ExtensionEdition edition) : VerdictTests(edition);

public class VerdictsOnPortable(PortableEdition edition) : VerdictTests(edition);

public abstract class VerdictTests(Edition edition) : VerdictsBase(edition)
{
    InboxHandler Reserves => (work, _) => Reserve(work.Connection, 1);

    [Theory]
    [InlineData("timeout", Verdict.Retry, 1, "")]
    [InlineData("HttpClient's timeout", Verdict.Retry, 1, "")]
    [InlineData("503", Verdict.Retry, 1, "")]
    [InlineData("wrapped reset", Verdict.Retry, 1, "")]
    [InlineData("500", Verdict.Dead, 3, "retrying")]
    [InlineData("missing file", Verdict.Dead, 3, "retrying")]
    [InlineData("wrapped 23505", Verdict.Dead, 3, "retrying")]
    [InlineData("wrapped 22001", Verdict.Dead, 1, "parked")]
    public async Task An_error_is_judged_by_its_cause(string name, Verdict verdict, int tries, string state)
    {
        Exception error = name switch
        {
            "timeout" => new TimeoutException(),
            "HttpClient's timeout" => new TaskCanceledException("", new TimeoutException()),
            "503" or "500" => new HttpRequestException("", null, Enum.Parse<HttpStatusCode>(name)),
            "wrapped reset" => new AggregateException(new IOException("", new SocketException((int)SocketError.ConnectionReset))),
            "missing file" => new FileNotFoundException("nul \0 and half \ud83d"),
            _ => new DbUpdateException("", new PostgresException("", "", "", name[^5..])),
        };
        var calls = 0;
        var result = await Consumer((_, _) => ++calls > 0 ? throw error : Task.CompletedTask).HandleAsync(Message("a\nb"));
        Assert.Equal((verdict, error, tries, state), (result.Verdict, result.Error, calls, await States()));
        var line = Assert.Single(Logged);
        Assert.Equal((verdict == Verdict.Dead ? LogLevel.Error : LogLevel.Warning, error), (line.Level, line.Error));
        Assert.StartsWith($"Consumer '{Name}', message 'a\\u000ab': {verdict} (", line.Text);
    }

    [Fact]
    public async Task A_key_is_ignored_with_one_warning()
    {
        var consumer = Consumer((_, _) => Task.CompletedTask);
        for (var id = 1; id <= 2; id++)
            Assert.Equal(Verdict.Ack, (await consumer.HandleAsync(new(id, []) { Key = "k" })).Verdict);
        Assert.Contains("ignores the Key", Assert.Single(Logged).Text);
    }

    [Fact]
    public async Task Each_message_has_its_own_time_for_transient_errors()
    {
        var consumer = Consumer(Throws(new TimeoutException()), options => options.RetryFor = TimeSpan.FromMilliseconds(300));
        Assert.Equal(Verdict.Retry, (await consumer.HandleAsync(Message("a"))).Verdict);
        await Wait.UntilAsync(async () => (await consumer.HandleAsync(Message("a"))).Verdict == Verdict.Dead);
        Assert.Equal(Verdict.Retry, (await consumer.HandleAsync(Message("b"))).Verdict);
    }

    [Fact]
    public async Task The_pause_grows()
    {
        var consumer = Consumer(Throws(new TimeoutException()), options => options.Pause = TimeSpan.FromMilliseconds(20));
        var clock = Stopwatch.StartNew();
        for (var i = 0; i < 5; i++)
            await consumer.HandleAsync(Message("a"));
        Assert.InRange(clock.ElapsedMilliseconds, 20 + 40 + 80 + 160 + 320 - 20, long.MaxValue);
    }

    [Fact]
    public async Task A_forgotten_schema_is_logged_with_its_remedy_and_never_counted()
    {
        var consumer = Consumer(Reserves, options => (options.Schema, options.RetryFor) = (null, TimeSpan.Zero));
        Assert.Equal(Verdict.Retry, (await consumer.HandleAsync(Message("a"))).Verdict);
        Assert.Contains("set its Schema", Assert.Single(Logged).Text);
    }

    [Fact]
    public async Task Stopping_is_no_failure()
    {
        using var stopping = new CancellationTokenSource();
        var consumer = Consumer(async (_, cancellation) =>
        {
            await stopping.CancelAsync();
            cancellation.ThrowIfCancellationRequested();
        }, options => (options.Attempts, options.RetryFor) = (1, TimeSpan.Zero));
        await Assert.ThrowsAnyAsync<OperationCanceledException>(() => consumer.HandleAsync(Message("a"), stopping.Token));
        Assert.Equal("", await States());
    }

    [Fact]
    public void Mistakes_are_refused_at_once()
    {
        Assert.Throws<ArgumentException>(() => new ConsumedMessage(1.5, null));
        Assert.Throws<ArgumentException>(() => new InboxConsumer(Server.Source, "", Reserves, this));
        Assert.Throws<ArgumentException>(() => Consumer(Reserves, options => options.MaxWait = TimeSpan.FromSeconds(-1)));
        Assert.Throws<ArgumentException>(() => InboxHeaders.ToJson([new("h", new object())]));
        Assert.Throws<ArgumentException>(() => InboxHeaders.ToJson([new("h", "half \ud83d")]));
        Assert.Throws<InvalidOperationException>(() => new ServiceCollection().AddIdemInboxConsumer(Name, Reserves).AddIdemInboxConsumer(Name, Reserves));
    }

    [Fact]
    public async Task A_value_gets_through_and_records_are_shared_with_ProcessAsync()
    {
        var consumer = Consumer(async (work, _) => work.Value = 42);
        Assert.Equal(new(Verdict.Ack, Outcome.Claimed, Value: 42), await consumer.HandleAsync(Message("a", "é")));
        Assert.Equal(new(Verdict.Ack, Outcome.Duplicate), await consumer.HandleAsync(Message("a", "é")));
        Assert.Equal(Outcome.Duplicate, await Client.ProcessAsync(new("a", Name, "é"), Nothing));
        Assert.Empty(Logged);
    }

    [Fact]
    public async Task Any_headers_come_back()
    {
        var headers = new Dictionary<string, object?>
        {
            ["nested"] = new List<object> { new Dictionary<string, object?> { ["bytes"] = new byte[] { 0, 255 }, ["n"] = 1, ["none"] = null } },
            ["nul\0"] = "a\0",
            ["nan"] = double.NaN,
            ["odd"] = new Dictionary<string, object?> { ["$idem_bytes"] = "no base64!" },
        };
        await Consumer(Throws(new InvalidMessageException())).HandleAsync(new("a", [0, 255], headers));
        await Ask("SELECT idem_replay($consumer)");
        ConsumedMessage? retried = null;
        Assert.Equal(1, await Consumer(async (work, _) => retried = work.Message).RetryDueAsync());
        Assert.Equal([0, 255], retried!.Body!);
        Assert.Equal(
            """{"nan":"NaN","odd":{"$idem_bytes":"no base64!"},"nested":[{"n":1,"none":null,"bytes":{"$idem_bytes":"AP8="}}],"nul\\u0000":{"$idem_bytes":"YQA="}}""",
            InboxHeaders.ToJson(retried.Headers));
    }

    [Theory]
    [InlineData("""{"n": 1}""", """{"n": 1}""")]
    [InlineData("\"é\"", "é")]
    [InlineData(""" "C:\\temp\\101" """, @"C:\temp\101")]
    [InlineData(""" "\\303\\251\\\\" """, @"é\")]
    public async Task A_payload_of_DeadLetterAsync_is_retried_after_a_replay(string payload, string body)
    {
        await Client.DeadLetterAsync(new("a", Name), "old", payload);
        await Client.DeadLetterAsync(new("b", Name), "without a payload");
        var bodies = new List<string>();
        var consumer = Consumer(async (work, _) => bodies.Add(Encoding.UTF8.GetString(work.Message.Body!)));
        Assert.Equal(0, await consumer.RetryDueAsync());
        await Ask("SELECT idem_replay($consumer)");
        Assert.Equal(1, await consumer.RetryDueAsync());
        Assert.Equal([body], bodies);
        Assert.Equal("parked", await States());
    }

    [Fact]
    public async Task A_body_above_the_limit_is_kept()
    {
        var body = new string('x', (16 << 20) + 1);
        Assert.Equal(Verdict.Dead, (await Consumer(Throws(new InvalidMessageException())).HandleAsync(Message("a", body))).Verdict);
        await Ask("SELECT idem_replay($consumer)");
        Assert.Equal(1, await Consumer(async (work, _) => Assert.Equal(body.Length, work.Message.Body!.Length)).RetryDueAsync());
    }

    [Fact]
    public async Task A_letter_that_two_processes_have_taken_takes_effect_once()
    {
        await Consumer(Throws(new FormatException())).HandleAsync(Message("a"));
        await Ask("SELECT idem_replay($consumer)");
        // One process takes the letter on its second connection. Before it claims on its third, another one is done.
        var (opened, byOther) = (0, 0);
        await using var slow = new NpgsqlDataSourceBuilder($"{Server.Name};Pooling=false").UsePhysicalConnectionInitializer(
            _ => throw new NotSupportedException(), async _ =>
            {
                if (++opened != 3)
                    return;
                await Ask("SELECT idem_age('1 hour')");
                byOther = await Consumer(Reserves).RetryDueAsync();
            }).Build();
        Assert.Equal((0, 1, "1", ""), (await Consumer(Reserves, source: slow).RetryDueAsync(), byOther, await Orders(), await States()));
    }

    [Fact]
    public async Task The_hosted_service_retries_and_sweeps_with_EF_Core_alone()
    {
        var (broken, refusals, published) = (true, 2, new TaskCompletionSource<string>());
        var builder = Host.CreateEmptyApplicationBuilder(null);
        builder.Services.AddIdemInbox(options => (options.Schema, options.SweepAfter) = (Edition.Schema, TimeSpan.Zero))
            .AddDbContext<BookstoreContext>(options => options.UseNpgsql(Server.Name, npgsql => npgsql.EnableRetryOnFailure()))
            .AddIdemInboxConsumer<BookstoreContext>(Name, async (context, work, cancellation) =>
            {
                Assert.Same(context, work.Services.GetRequiredService<BookstoreContext>());
                context.Add(new Reservation { Consumer = Name, OrderId = 1, Title = broken ? "unknown" : "Dune" });
                await work.Outbox.SendTextAsync("out", @"CORP\nancy", cancellation: cancellation);
            }, (_, options) =>
            {
                (options.Pause, options.Interval) = (TimeSpan.Zero, TimeSpan.FromMilliseconds(10));
                options.Publisher = async (message, _) =>
                    published.TrySetResult(Interlocked.Decrement(ref refusals) >= 0 ? throw new IOException() : Encoding.UTF8.GetString(message.Body));
            });
        using var host = builder.Build();
        await host.StartAsync();
        Assert.Equal(Verdict.Dead, (await host.Services.GetRequiredKeyedService<InboxConsumer>(Name).HandleAsync(Message("a"))).Verdict);
        broken = false;
        await Ask("SELECT idem_set_schedule($consumer, '10 ms', '10 ms'), idem_replay($consumer)");
        Assert.Equal(@"CORP\nancy", await published.Task.WaitAsync(TimeSpan.FromMinutes(3)));
        await host.StopAsync();
        Assert.Equal("1", await Orders());
    }

    [Theory]
    [InlineData(3, Verdict.Ack)]
    [InlineData(1, Verdict.Retry)]
    public async Task An_error_after_the_commit_is_reported_and_dead_letters_nothing(int attempts, Verdict verdict)
    {
        var interceptor = new FailsOnceAfterCommit();
        await using var services = Server.AddTo(new ServiceCollection())
            .ConfigureDbContext<BookstoreContext>(options => options.AddInterceptors(interceptor))
            .AddIdemInboxConsumer<BookstoreContext>(Name, (_, work, cancellation) => Reserves(work, cancellation),
                (_, options) => (options.Pause, options.Attempts) = (TimeSpan.Zero, attempts)).BuildServiceProvider();
        var result = await services.GetRequiredKeyedService<InboxConsumer>(Name).HandleAsync(Message("a"));
        Assert.Equal((verdict, typeof(FormatException), "1", ""), (result.Verdict, result.Error?.GetType(), await Orders(), await States()));
    }

    sealed class FailsOnceAfterCommit : DbTransactionInterceptor
    {
        bool failed;

        public override async Task TransactionCommittedAsync(
            System.Data.Common.DbTransaction transaction, TransactionEndEventData eventData, CancellationToken cancellationToken = default)
        {
            if (!Interlocked.Exchange(ref failed, true))
                throw new FormatException();
        }
    }
}

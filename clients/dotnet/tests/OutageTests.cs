// The session ends while the work runs, under each method that takes the work as a delegate.
using System.Data;
using System.Data.Common;
using Bookstore;
using IdemInbox;
using Microsoft.AspNetCore.Builder;
using Microsoft.EntityFrameworkCore;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Logging;
using Npgsql;

namespace Packages;

public abstract class OutageBase(Edition edition) : EditionTests(edition)
{
    // Like Dapper, it opens a closed connection for the statement.
    protected static async Task ExecuteAsync(DbConnection connection, string sql)
    {
        var wasClosed = connection.State == ConnectionState.Closed;
        if (wasClosed)
            await connection.OpenAsync();
        try
        {
            await new NpgsqlCommand(sql, (NpgsqlConnection)connection).ExecuteNonQueryAsync();
        }
        finally
        {
            if (wasClosed)
                await connection.CloseAsync();
        }
    }

    protected static void AssertTransient(Exception? error) =>
        Assert.True(error is NpgsqlException { IsTransient: true } || error?.InnerException is NpgsqlException { IsTransient: true }, $"{error}");

    // With only one connection, a refusal that leaks it fails the next delivery.
    protected string SettingsFor(string day) => $"{Server.Name};Application Name={Name};Maximum Pool Size=1"
        + (day.Contains("keepalive") ? ";Keepalive=1" : "") + (day.Contains("multiplexing") ? ";Multiplexing=true" : "");

    protected Task WriteAsync(DbConnection connection) => ExecuteAsync(connection, Edition.Insert(Name, 1));

    protected Task TerminateAsync(DbConnection connection) =>
        Server.AskAsync($"SELECT pg_terminate_backend({((NpgsqlConnection)connection).ProcessID}, 60000)");

    // The work of a delivery that meets an outage.
    protected async Task SufferAsync(DbConnection connection, string day)
    {
        var closed = new TaskCompletionSource(TaskCreationOptions.RunContinuationsAsynchronously);
        connection.StateChange += (_, _) => closed.TrySetResult();
        await TerminateAsync(connection);
        if (day.Contains("keepalive"))
            await closed.Task;
        switch (day)
        {
            case "keepalive, write":
                await WriteAsync(connection);
                break;
            case "retries" or "retries, multiplexing":
                for (var tries = 0; tries < 3; tries++)
                    if (await Record.ExceptionAsync(() => WriteAsync(connection)) == null)
                        break;
                break;
            case "cleanup":
                await Record.ExceptionAsync(() => WriteAsync(connection));
                await ExecuteAsync(connection, "SELECT pg_advisory_unlock_all()");
                break;
            case "second context":
                await using (var second = new DbContext(new DbContextOptionsBuilder()
                    .UseNpgsql(connection, npgsql => npgsql.EnableRetryOnFailure(1, TimeSpan.Zero, null)).Options))
                    await second.Database.CreateExecutionStrategy().ExecuteAsync(
                        () => second.Database.ExecuteSqlRawAsync(Edition.Insert(Name, 1)));
                break;
        }
    }
}

public class OutageTests(PortableEdition edition) : OutageBase(edition)
{
    static readonly string[] PackageMethods =
        ["source", "source, sending", "position", "batch", "positions", "context", "context, sending", "context, position"];

    static readonly string[] Methods = [.. PackageMethods, "guide", "guide, context"];

    public static MatrixTheoryData<string, string> Outages => new(Methods, ["retries", "cleanup", "second context"]);

    public static MatrixTheoryData<string, string> NoticedOutages =>
        new(["source", "batch", "positions", "context", "guide", "guide, context"], ["keepalive", "keepalive, write"]);

    public static MatrixTheoryData<string, string> MultiplexedOutages => new(["source", "context"], ["retries, multiplexing"]);

    public static TheoryData<string> EachMethod => [.. Methods];

    [Theory]
    [MemberData(nameof(Outages))]
    [MemberData(nameof(NoticedOutages))]
    [MemberData(nameof(MultiplexedOutages))]
    public async Task An_outage_is_a_transient_error_and_the_redelivery_writes_once(string method, string day)
    {
        await using var source = NpgsqlDataSource.Create(SettingsFor(day));
        await using var context = ContextOn(source);
        AssertTransient(await Record.ExceptionAsync(() => DeliverAsync(method, source, context, connection => SufferAsync(connection, day))));
        Assert.Equal("", await Orders());
        await DeliverAsync(method, source, context, WriteAsync);
        await DeliverAsync(method, source, context, WriteAsync);
        Assert.Equal("1", await Orders());
    }

    [Theory]
    [MemberData(nameof(EachMethod))]
    public async Task Work_that_reconnects_by_itself_has_lost_its_claim(string method)
    {
        await using var source = NpgsqlDataSource.Create(SettingsFor(""));
        await using var context = ContextOn(source);
        var error = await Record.ExceptionAsync(() => DeliverAsync(method, source, context, async connection =>
        {
            await connection.CloseAsync();
            await WriteAsync(connection);
        }));
        Assert.True(IsLostClaim(error), $"{error}");
        Assert.Equal("1", await Orders());
    }

    [Fact]
    public async Task A_later_outage_does_not_hide_a_lost_claim()
    {
        await using var context = ContextOn(Server.Source);
        var error = await Record.ExceptionAsync(() => context.ProcessAsync(NewClaim(), async () =>
        {
            await context.Database.RollbackTransactionAsync();
            await context.Database.OpenConnectionAsync();
            await WriteAsync(context.Database.GetDbConnection());
            await SufferAsync(context.Database.GetDbConnection(), "cleanup");
        }));
        Assert.True(IsLostClaim(error), $"{error}");
    }

    [Theory]
    [InlineData("context")]
    [InlineData("guide, context")]
    public async Task Work_that_rolls_back_can_record_its_failure(string method)
    {
        await using var context = ContextOn(Server.Source);
        await Assert.ThrowsAsync<FormatException>(() => DeliverAsync(method, Server.Source, context, async _ =>
        {
            await context.Database.RollbackTransactionAsync();
            await context.Database.ExecuteSqlRawAsync(Edition.Insert(Name, 2));
            throw new FormatException();
        }));
        Assert.Equal("2", await Orders());
    }

    // The guide's method cannot close a multiplexed connection again.
    [Theory]
    [InlineData("guide")]
    [InlineData("guide, context")]
    public async Task The_guide_reports_a_write_on_a_multiplexed_connection_as_a_lost_claim(string method)
    {
        const string Day = "retries, multiplexing";
        await using var source = NpgsqlDataSource.Create(SettingsFor(Day));
        await using var context = ContextOn(source);
        var error = await Record.ExceptionAsync(() => DeliverAsync(method, source, context, connection => SufferAsync(connection, Day)));
        Assert.True(IsLostClaim(error), $"{error}");
    }

    [Fact]
    public async Task A_runner_keeps_a_multiplexed_connection_closed()
    {
        const string Day = "retries, multiplexing";
        await using var source = NpgsqlDataSource.Create(SettingsFor(Day).Replace("Pool Size=1", "Pool Size=5"));
        await using var runner = new InboxRunner(source, Name, (work, _) => SufferAsync(work.Connection, Day),
            Microsoft.Extensions.Logging.Abstractions.NullLogger.Instance, new() { Schema = Edition.Schema });
        await runner.HandleAsync(new("1", []));
        Assert.Equal("", await Orders());
    }

    [Theory]
    [InlineData("retries")]
    [InlineData("keepalive, write")]
    public async Task An_endpoint_fails_and_the_clients_retry_writes_once(string day)
    {
        var runs = 0;
        var builder = WebApplication.CreateSlimBuilder(["--urls=http://127.0.0.1:0"]);
        builder.Logging.ClearProviders();
        builder.Services.AddDbContextPool<BookstoreContext>(options => options.UseNpgsql(SettingsFor(day)))
            .AddIdemInbox(options => options.Schema = Edition.Schema);
        await using var app = builder.Build();
        app.MapPost("/", (BookstoreContext context) => ++runs == 1
                ? SufferAsync(context.Database.GetDbConnection(), day) : WriteAsync(context.Database.GetDbConnection()))
            .RequireIdempotencyKey(options => (options.Consumer, options.Caller) = (Name, _ => "caller"));
        await app.StartAsync();

        using var http = new HttpClient(new SocketsHttpHandler { UseProxy = false }) { DefaultRequestHeaders = { { "Idempotency-Key", "k" } } };
        async Task<(int, string)> PostAsync() => ((int)(await http.PostAsync(app.Urls.Single(), null)).StatusCode, await Orders());
        Assert.Equal([(500, ""), (200, "1"), (200, "1")], [await PostAsync(), await PostAsync(), await PostAsync()]);
    }

    static bool IsLostClaim(Exception? error) =>
        error != null && (error.Data.Contains("IdemInbox.TransactionEnded") || CSharpGuide.IsLostClaim(error));

    static DbContext ContextOn(NpgsqlDataSource source) => new(new DbContextOptionsBuilder().UseNpgsql(source).Options);

    Claim NewClaim() => new("1", Name) { Schema = Edition.Schema };

    Task DeliverAsync(string method, NpgsqlDataSource source, DbContext context, Func<NpgsqlConnection, Task> work)
    {
        var position = new PositionClaim("stream", 0, Name, null) { Schema = Edition.Schema };
        Task OnContext() => work((NpgsqlConnection)context.Database.GetDbConnection());
        Task Publish(UnsentMessage message, CancellationToken cancellation) => Task.CompletedTask;
        return method switch
        {
            "source" => source.ProcessAsync(NewClaim(), work),
            "source, sending" => source.ProcessAsync(NewClaim(), (connection, _) => work(connection), Publish),
            "position" => source.ProcessPositionAsync(position, work),
            "batch" => source.ProcessBatchAsync([NewClaim()], (connection, _) => work(connection)),
            "positions" => source.ProcessPositionsAsync([position], (connection, _) => work(connection)),
            "context" => context.ProcessAsync(NewClaim(), OnContext),
            "context, sending" => context.ProcessAsync(NewClaim(), _ => OnContext(), Publish),
            "context, position" => context.ProcessPositionAsync(position, OnContext),
            "guide" => CSharpGuide.OnceAsync(source, "1", Name, work, default),
            "guide, context" => CSharpGuide.ContextOnceAsync(context, "1", Name, OnContext, default),
            _ => throw new ArgumentOutOfRangeException(nameof(method)),
        };
    }
}

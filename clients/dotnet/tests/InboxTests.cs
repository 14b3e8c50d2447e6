// What the packages IdemInbox and IdemInbox.EntityFrameworkCore promise, also behind a pooler.
using System.Data.Common;
using Bookstore;
using IdemInbox;
using Microsoft.EntityFrameworkCore;
using Microsoft.EntityFrameworkCore.Diagnostics;
using Npgsql;

public class InboxTests(Database test) : IAsyncLifetime
{
    const string Consumer = "dotnet";

    readonly NpgsqlDataSource database = test.Source;

    public async ValueTask InitializeAsync() => await test.ExecuteAsync("UPDATE stock_item SET reserved = 0");

    public ValueTask DisposeAsync() => default;

    static Claim New(string? content = null) => new(Guid.CreateVersion7(), Consumer, content);

    static async Task Execute(NpgsqlConnection connection, string sql) =>
        await new NpgsqlCommand(sql, connection).ExecuteNonQueryAsync();

    static Task Work(NpgsqlConnection connection) => Execute(connection, Database.Reserve);

    static Task EndSession(NpgsqlConnection connection) =>
        Execute(connection, "SELECT pg_terminate_backend(pg_backend_pid())");

    static async Task SwallowError(NpgsqlConnection connection)
    {
        try
        {
            await Execute(connection, "SELECT 1/0");
        }
        catch (PostgresException)
        {
        }
    }

    Task<Outcome> AtOnce(Claim claim) => database.ProcessAtOnceAsync(claim, [new(Database.Reserve)]);

    async Task<Outcome> WithEfCore(Claim claim)
    {
        await using var context = Database.Context();
        return await context.ProcessAsync(claim, () => context.ReserveAsync("Dune", 1));
    }

    Task<int> Reserved() => test.AskAsync<int>("SELECT reserved FROM stock_item");

    static async Task<string> Thrown<T>(Task<T> task)
    {
        try
        {
            return $"{await task}";
        }
        catch (Exception error)
        {
            return error.GetType().Name;
        }
    }

    [Theory]
    [InlineData("Npgsql")]
    [InlineData("EF Core")]
    public async Task Outcome_in_statements_of_ones_own(string with)
    {
        static void Map(NpgsqlDataSourceBuilder source) => source.MapEnum<Outcome>("idem_outcome");
        var builder = new NpgsqlDataSourceBuilder(Database.Name);
        Map(builder);
        await using var source = builder.Build();
        await using var context = new BookstoreContext(new DbContextOptionsBuilder()
            .UseNpgsql(Database.Name, npgsql => npgsql.ConfigureDataSource(Map)).Options);
        var connection = with == "Npgsql"
            ? source.CreateConnection() : (NpgsqlConnection)context.Database.GetDbConnection();
        await connection.OpenAsync();
        await using var command = new NpgsqlCommand("SELECT enum_range(NULL::idem_outcome)", connection);
        Assert.Equal(Enum.GetValues<Outcome>(), await command.ExecuteScalarAsync());
        // or migrations would create the type that the extension has
        Assert.DoesNotContain("idem_outcome", context.Database.GenerateCreateScript());
    }

    [Theory]
    [InlineData("Npgsql")]
    [InlineData("Npgsql in one round trip")]
    [InlineData("EF Core")]
    public async Task Every_outcome(string with)
    {
        Func<Claim, Task<Outcome>> deliver = with switch
        {
            "Npgsql" => claim => database.ProcessAsync(claim, Work),
            "EF Core" => WithEfCore,
            _ => AtOnce,
        };
        var claim = New("2 copies");
        Assert.Equal((Outcome.Claimed, Outcome.Duplicate), (await deliver(claim), await deliver(claim)));
        Assert.Equal(Outcome.Mismatch, await deliver(claim with { Content = "3 copies" }));

        var held = New() with { MaxWait = TimeSpan.Zero };
        var second = Outcome.Claimed;
        await database.ProcessAsync(held, async _ => second = await deliver(held));
        Assert.Equal(Outcome.Busy, second);

        // while a two-phase attempt of another is running, and after it has failed
        var begun = New();
        await database.ActAsync(
            begun, async () => second = await deliver(begun), null, TimeSpan.FromMinutes(5));
        Assert.Equal(Outcome.InProgress, second);
        var failed = New();
        await Thrown(database.ActAsync(failed, () => throw new IOException(), null, TimeSpan.Zero));
        Assert.Equal(Outcome.NeedsReconciliation, await deliver(failed));

        Assert.Equal(1, await Reserved());      // no work without a claim
    }

    [Theory]
    [InlineData(true, 1)]
    [InlineData(false, 2)]
    public async Task Half_done_and_the_other_system_is_asked(bool wasDone, int acts)
    {
        var claim = New();
        var acted = 0;
        Task<Outcome> Deliver(bool fails, Func<Task<bool>>? ask) => database.ActAsync(claim, () =>
        {
            acted++;
            return fails ? throw new IOException() : Task.CompletedTask;
        }, ask, fails ? TimeSpan.Zero : null);

        Assert.Equal("IOException", await Thrown(Deliver(true, null)));
        Assert.Equal(Outcome.NeedsReconciliation, await Deliver(false, null));
        Assert.Equal(Outcome.Claimed, await Deliver(false, () => Task.FromResult(wasDone)));
        Assert.Equal(Outcome.Duplicate, await Deliver(false, null));
        Assert.Equal(acts, acted);
    }

    [Fact]
    public async Task Ids_of_each_type()
    {
        var id = Guid.CreateVersion7();
        Assert.Equal(Outcome.Claimed, await AtOnce(new(id, Consumer)));
        Assert.Equal(Outcome.Duplicate, await AtOnce(new(id.ToString(), Consumer)));
        var number = Random.Shared.NextInt64();
        Assert.Equal(Outcome.Claimed, await AtOnce(new(number, Consumer)));
        Assert.Equal(Outcome.Duplicate, await AtOnce(new(number, Consumer)));
        Assert.Equal(Outcome.Claimed, await AtOnce(new(number, "other")));
    }

    [Fact]
    public async Task Work_fails_and_the_message_comes_again()
    {
        var claim = New();
        Assert.Equal("IOException", await Thrown(database.ProcessAsync(claim, async connection =>
        {
            await Work(connection);
            throw new IOException();
        })));
        Assert.Equal((0, Outcome.Claimed), (await Reserved(), await AtOnce(claim)));

        claim = New();
        Assert.Equal("PostgresException",
            await Thrown(database.ProcessAtOnceAsync(claim, [new(Database.Reserve), new("SELECT 1/0")])));
        Assert.Equal((1, Outcome.Claimed), (await Reserved(), await AtOnce(claim)));
    }

    [Fact]
    public async Task Work_meets_a_duplicate_of_its_own()
    {
        var known = Guid.CreateVersion7();
        var claim = New();
        await AtOnce(new(known, "other"));
        Assert.Equal("PostgresException", await Thrown(database.ProcessAtOnceAsync(
            claim, [new($"SELECT idem_claim_strict('{known}', 'other')"), new(Database.Reserve)])));
        Assert.Equal((1, Outcome.Claimed), (await Reserved(), await AtOnce(claim)));
    }

    // The COMMIT would succeed, and roll back.
    [Fact]
    public async Task Work_swallows_an_error_and_the_message_comes_again()
    {
        var claim = New();
        Assert.Equal("PostgresException", await Thrown(database.ProcessAsync(claim, SwallowError)));
        Assert.Equal(Outcome.Claimed, await AtOnce(claim));

        claim = New();
        await using var context = Database.Context();
        Assert.Equal("PostgresException", await Thrown(context.ProcessAsync(
            claim, () => SwallowError((NpgsqlConnection)context.Database.GetDbConnection()))));
        Assert.Equal(Outcome.Claimed, await AtOnce(claim));
    }

    [Fact]
    public async Task Work_rolls_back_and_the_message_comes_again()
    {
        var claim = New();
        Assert.Equal("InvalidOperationException",
            await Thrown(database.ProcessAsync(claim, connection => Execute(connection, "ROLLBACK"))));
        Assert.Equal(Outcome.Claimed, await AtOnce(claim));
    }

    [Fact]
    public async Task Commit_fails_and_the_message_comes_again()
    {
        var claim = New();
        await test.ExecuteAsync("CREATE TABLE late (id int UNIQUE DEFERRABLE INITIALLY DEFERRED)");
        const string twice = "INSERT INTO late VALUES (1), (1)";
        Assert.Equal("PostgresException",
            await Thrown(database.ProcessAsync(claim, connection => Execute(connection, twice))));
        Assert.Equal("PostgresException", await Thrown(database.ProcessAtOnceAsync(claim, [new(twice)])));
        Assert.Equal(Outcome.Claimed, await AtOnce(claim));
        await test.ExecuteAsync("DROP TABLE late");
    }

    [Fact]
    public async Task Session_ends_during_the_work()
    {
        var claim = New();
        Assert.NotEqual("Claimed", await Thrown(database.ProcessAsync(claim, async connection =>
        {
            await Work(connection);
            await EndSession(connection);
        })));
        Assert.Equal((0, Outcome.Claimed), (await Reserved(), await AtOnce(claim)));
    }

    [Fact]
    public async Task Session_ends_during_the_work_and_EF_Core_tries_again()
    {
        await using var context = Database.Context();
        var tries = 0;
        Assert.Equal(Outcome.Claimed, await context.ProcessAsync(New(), async () =>
        {
            (await context.Stock.SingleAsync()).Reserved++;
            if (++tries == 1)
                await EndSession((NpgsqlConnection)context.Database.GetDbConnection());
        }));
        Assert.Equal((2, 1), (tries, await Reserved()));
    }

    // It would not be saved: each try begins with nothing loaded.
    [Fact]
    public async Task Work_changes_what_was_loaded_before()
    {
        await using var context = Database.Context();
        var item = await context.Stock.SingleAsync();
        Assert.Equal("InvalidOperationException",
            await Thrown(context.ProcessAsync(New(), async () => item.Reserved++)));
    }

    class LosesAnswerToCommit : DbTransactionInterceptor
    {
        int commits;

        public override Task TransactionCommittedAsync(
            DbTransaction transaction, TransactionEndEventData data, CancellationToken cancellation) =>
            ++commits == 1 ? throw new TimeoutException() : Task.CompletedTask;
    }

    [Fact]
    public async Task Answer_to_the_commit_is_lost_and_the_retry_of_EF_Core_does_nothing()
    {
        await using var context = Database.Context(new LosesAnswerToCommit());
        Assert.Equal(Outcome.Duplicate,
            await context.ProcessAsync(New(), () => context.ReserveAsync("Dune", 1)));
        Assert.Equal(1, await Reserved());
    }

    [Fact]
    public async Task A_copy_that_waits_is_cancelled()
    {
        var claim = New();
        var second = "";
        var first = await database.ProcessAsync(claim, async connection =>
        {
            await Work(connection);
            using var stop = new CancellationTokenSource();
            var waiting = Thrown(database.ProcessAsync(claim, Work, stop.Token));
            await Wait.UntilAsync(() => test.AskAsync<bool>(
                "SELECT count(*) > 0 FROM pg_stat_activity WHERE cardinality(pg_blocking_pids(pid)) > 0"));
            stop.Cancel();
            second = await waiting;
        });
        Assert.Equal((Outcome.Claimed, "OperationCanceledException", 1), (first, second, await Reserved()));
    }
}

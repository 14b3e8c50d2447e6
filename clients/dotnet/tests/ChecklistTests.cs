// The entry points besides the runner, under the guards of docs/start/production.md.
// The contract suite does this for the runner, and test/examples/e2e/test_buses.py for Wolverine.
using Bookstore;
using IdemInbox;
using Microsoft.EntityFrameworkCore;
using Npgsql;

namespace Packages;

// A fixture's type names its database, so each test class that runs in parallel needs a type of its own.
public class GuardedExtension() : Edition(InboxEdition.Extension)
{
    public override async ValueTask InitializeAsync()
    {
        await base.InitializeAsync();
        var database = new NpgsqlConnectionStringBuilder(Name).Database;
        await using var connection = new NpgsqlConnection(Name);
        await connection.OpenAsync();
        await new NpgsqlCommand($"ALTER DATABASE \"{database}\" SET idem_inbox.auto_register = off", connection).ExecuteNonQueryAsync();
        NpgsqlConnection.ClearAllPools();   // only new connections get this setting
    }
}

public class GuardedPortable() : Edition(InboxEdition.Portable)
{
    public override async ValueTask InitializeAsync()
    {
        await base.InitializeAsync();
        await AskAsync($"UPDATE {Quoted}.idem_setting SET auto_register = false");
    }
}

public class ChecklistOnExtension(GuardedExtension edition) : ChecklistTests(edition), IClassFixture<GuardedExtension>;

public class ChecklistOnPortable(GuardedPortable edition) : ChecklistTests(edition), IClassFixture<GuardedPortable>;

public abstract class ChecklistTests(Edition edition) : EditionTests(edition)
{
    // These classes are private, so only the tests that are called here run a second time.
    sealed class Scenarios(Edition edition, bool efCore) : ScenarioTests(edition, efCore);

    sealed class Http(Edition edition) : HttpTests(edition);

    sealed class Streams(Edition edition) : StreamTests(edition)
    {
        public string Consumer => Name;
    }

    sealed class Bus(Edition edition) : MassTransitOutboxTests(edition)
    {
        public string Consumer => Name + ".work";
    }

    public static MatrixTheoryData<string, bool> ScenarioNames => new(ScenarioTests.ChecklistNames, [false, true]);

    Task<object?> Register(string consumer) => Server.AskAsync($"SELECT {Edition.Quoted}.idem_register('{consumer}')");

    [Fact]
    public async Task The_guard_is_on()
    {
        await Register(Name);
        await using var context = Server.Migrations();
        foreach (var connection in new[] { Server.Source.CreateConnection(), (NpgsqlConnection)context.Database.GetDbConnection() })
        {
            await connection.OpenAsync();
            await using var transaction = await connection.BeginTransactionAsync();
            await connection.ClaimAsync(new(1, Name) { Schema = Edition.Schema });
            var refusal = await Assert.ThrowsAsync<PostgresException>(() => transaction.CommitAsync());
            Assert.Contains("did not complete", refusal.MessageText);
            await connection.CloseAsync();
        }
    }

    [Theory]
    [MemberData(nameof(ScenarioNames))]
    public Task Scenario(string name, bool efCore) => new Scenarios(Server, efCore).Scenario(name);

    [Theory]
    [InlineData("Npgsql")]
    [InlineData("own transaction")]
    [InlineData("poll")]
    [InlineData("EF Core")]
    public async Task Positions(string with)
    {
        var streams = new Streams(Server);
        await Register(streams.Consumer);
        await streams.Positions(with);
    }

    [Fact]
    public async Task A_position_in_one_round_trip()
    {
        await Register(Name);
        await Client.ProcessPositionAtOnceAsync(new("orders/0", 1, Name, -1),
            [new(Edition.Insert(Name, 1)), new($"SELECT {Edition.Quoted}.idem_complete()")]);
        Assert.Equal("1", await Orders());
    }

    [Fact]
    public async Task A_batch()
    {
        await Register(Name);
        await Client.ProcessBatchAsync([new(1, Name), new(2, Name), new(3, Name)],
            (connection, i) => i == 1 ? throw new FormatException() : Reserve(connection, i + 1));
        Assert.Equal("1 3", await Orders());
    }

    [Theory]
    [InlineData("/npgsql")]
    [InlineData("/ef")]
    public async Task An_idempotency_key(string path)
    {
        await Register("http " + path);
        await using var http = new Http(Server);
        await http.InitializeAsync();
        await http.Once_per_key_and_caller(path, 200);
    }

    [Fact]
    public async Task MassTransit_with_the_outbox()
    {
        await using var bus = new Bus(Server);
        await Register(bus.Consumer);
        await bus.A_redelivery_sends_what_is_left(inMemoryOutbox: false);
    }

    public static MatrixTheoryData<string, bool> Examples => new(["EF Core", "Npgsql", "Dapper", "one round trip"], [true, false]);

    [Theory, MemberData(nameof(Examples))]
    public async Task The_examples_handlers(string with, bool namesSchema)
    {
        await Register(Name);
        var settings = new NpgsqlConnectionStringBuilder(Server.Name) { SearchPath = namesSchema ? null : $"public, {Edition.Quoted}" };
        await using var source = NpgsqlDataSource.Create(settings);
        var handle = with switch
        {
            "EF Core" => Handlers.WithEfCore(new DbContextOptionsBuilder().UseNpgsql(source).Options),
            "Npgsql" => Handlers.WithNpgsql(source),
            "Dapper" => Handlers.WithDapper(source),
            _ => Handlers.AtOnce(source),
        };
        var claim = new Claim(1, Name, """{"data": {"order_id": 1, "title": "Dune", "copies": 2}}""")
        {
            Schema = namesSchema ? Edition.Schema : null,
        };
        Assert.Equal((Outcome.Claimed, Outcome.Duplicate, "1"),
            (await handle(claim, default), await handle(claim, default), await Orders()));
    }
}

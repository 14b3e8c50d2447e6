// A saga whose storage cannot commit with the claim.
using IdemInbox;
using Microsoft.EntityFrameworkCore;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Hosting;
using Wolverine;
using Wolverine.EntityFrameworkCore;
using Wolverine.ErrorHandling;
using Wolverine.Postgresql;
using Wolverine.RDBMS;
using Wolverine.Tracking;
using Row = Packages.WolverineTests.Row;
using Shop = Packages.WolverineTests.Shop;

namespace Packages;

public class WolverineSeparateSagaTests(PortableEdition edition, Database elsewhere) : EditionTests(edition)
{
    public record Depart(string Id, bool SaveFailsOnce = false);

    public class Journey : Saga
    {
        public string Id { get; set; } = "";

        public static Journey Start(Depart depart, Shop shop, Envelope envelope)
        {
            shop.Add(new Row { Consumer = depart.SaveFailsOnce && envelope.Attempts == 1 ? "\0" : depart.Id, OrderId = 1 });
            return new() { Id = depart.Id };
        }
    }

    public class Journeys(DbContextOptions<Journeys> options) : DbContext(options)
    {
        public DbSet<Journey> All => Set<Journey>();
    }

    bool hasTenant = true;

    IHost Build(string storage, bool isAllowed)
    {
        var builder = Host.CreateEmptyApplicationBuilder(null);
        builder.Services.AddDbContext<Shop>(shop => shop.UseNpgsql(hasTenant ? Server.Name : throw new FormatException("no tenant")))
            .AddIdemInbox(options => (options.Schema, options.AllowSeparateSagaStorage, options.ConsumerNames[new("postgresql://journeys")])
                = (Edition.Schema, isAllowed, Name));
        builder.UseWolverine(options =>
        {
            options.Discovery.DisableConventionalDiscovery().IncludeType<Journey>();
            options.Durability.Mode = DurabilityMode.Solo;
            if (storage == "another context")
            {
                options.PersistMessagesWithPostgresql(Server.Name, "wolverine");
                options.Services.AddDbContextWithWolverineIntegration<Journeys>(journeys => journeys.UseNpgsql(Server.Name));
                options.UseEntityFrameworkCoreTransactions();
            }
            else if (storage == "another database")
            {
                options.AddSagaType<Journey>("journey");
                options.UsePostgresqlPersistenceAndTransport(Database.Name, "separate").AutoProvision();
                options.ListenToPostgresqlQueue("journeys").BufferedInMemory().PollingInterval(TimeSpan.FromMilliseconds(20));
                options.PublishMessage<Depart>().ToPostgresqlQueue("journeys");
            }
            options.UseIdemInbox<Shop>();
            options.OnAnyException().RetryOnce();
        });
        return builder.Build();
    }

    // Returns the numbers of sagas and rows, and the error that has set the message aside.
    async Task<string> DeliverAsync(IHost host, Depart message)
    {
        var session = await host.TrackActivity().IncludeExternalTransports().DoNotAssertOnExceptionsDetected()
            .Timeout(TimeSpan.FromMinutes(3)).SendMessageAndWaitAsync(message);
        var error = session.MovedToErrorQueue.Envelopes().Any() ? session.AllExceptions()[0].Message : "no error";
        var sagas = await elsewhere.AskAsync<long>("SELECT count(*) FROM separate.journey WHERE id = $1", message.Id);
        return $"{sagas}, {await Server.AskAsync($"SELECT count(*) FROM reservation WHERE consumer = '{message.Id}'")}, {error}";
    }

    [Theory]
    [InlineData("memory")]
    [InlineData("another context")]
    [InlineData("another database")]
    public async Task The_start_fails_unless_the_option_allows_the_storage(string storage)
    {
        using (var refused = Build(storage, isAllowed: false))
            Assert.Contains(nameof(IdemInboxOptions.AllowSeparateSagaStorage), (await Record.ExceptionAsync(() => refused.StartAsync()))?.Message);
        using var host = Build(storage, isAllowed: true);
        await host.StartAsync();
        await host.StopAsync();
    }

    [Fact]
    public async Task The_try_fails_if_the_start_cannot_create_a_context()
    {
        hasTenant = false;
        using var host = Build("another database", isAllowed: false);
        await host.StartAsync();
        hasTenant = true;
        Assert.StartsWith("0, 0, The saga Journey cannot commit", await DeliverAsync(host, new(Name)));
        await host.StopAsync();
    }

    [Fact]
    public async Task An_allowed_storage_commits_between_the_contexts_save_and_its_commit()
    {
        using var host = Build("another database", isAllowed: true);
        await host.StartAsync();
        Assert.Equal("1, 1, no error", await DeliverAsync(host, new(Name, SaveFailsOnce: true)));

        await elsewhere.ExecuteAsync("""
            CREATE SEQUENCE separate.commits;
            CREATE FUNCTION separate.refuse_first() RETURNS trigger LANGUAGE plpgsql AS
                $$BEGIN ASSERT nextval('separate.commits') > 1; RETURN NULL; END$$;
            CREATE CONSTRAINT TRIGGER refused AFTER INSERT ON separate.journey INITIALLY DEFERRED
                FOR EACH ROW EXECUTE FUNCTION separate.refuse_first();
            """);
        Assert.Equal("1, 1, no error", await DeliverAsync(host, new($"{Name} whose saga fails to commit")));
        await host.StopAsync();
    }
}

// A saga in Wolverine's own storage, which commits with the claim.
using System.Collections.Concurrent;
using System.Data.Common;
using IdemInbox;
using Microsoft.EntityFrameworkCore;
using Microsoft.EntityFrameworkCore.Diagnostics;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Hosting;
using Npgsql;
using Wolverine;
using Wolverine.ErrorHandling;
using Wolverine.Postgresql;
using Wolverine.RDBMS;
using Wolverine.Runtime;
using Row = Packages.WolverineReceiverTests.Row;

namespace Packages;

public sealed class SagaExtension : GuardedExtension;

public sealed class SagaPortable : GuardedPortable;

public class WolverineSagasOnExtension(SagaExtension edition, WolverineSagaTests.Service service)
    : WolverineSagaTests(edition, service), IClassFixture<SagaExtension>;

public class WolverineSagasOnPortable(SagaPortable edition, WolverineSagaTests.Service service)
    : WolverineSagaTests(edition, service), IClassFixture<SagaPortable>;

public abstract class WolverineSagaTests(Edition edition, WolverineSagaTests.Service service)
    : EditionTests(edition), IClassFixture<WolverineSagaTests.Service>
{
    // These go through a queue. Their Id is the test's name.
    public interface IRemote;

    public record Open(string Id) : IRemote;

    public record Add(string Id) : IRemote;

    public record Relay(string Id) : IRemote;

    public record Marker(string Id) : IRemote;

    public class Shop(DbContextOptions<Shop> options, Service service) : DbContext(options)
    {
        // The saga and its number of steps. Null in other handlers.
        public (string Id, int Number)? Step { get; set; }

        public void Reserve(string title) => Add(new Row { Consumer = Step!.Value.Id, OrderId = Step.Value.Number, Title = title });

        public void Reach(string place)
        {
            if (Step == null)
                return;
            service.HasBegun = true;
            service.Work(place, this);
        }

        protected override void OnModelCreating(ModelBuilder modelBuilder) =>
            modelBuilder.Entity<Row>().HasKey(row => new { row.Consumer, row.OrderId });
    }

    public class Bill : Saga
    {
        public string Id { get; set; } = "";
        public int Steps { get; set; }

        public static Bill Start(Open open, Shop shop)
        {
            var bill = new Bill { Id = open.Id };
            bill.Handle(new(open.Id), shop);
            return bill;
        }

        public static void After(Shop shop) => shop.Reach("After");

        public static void AfterCommit(Shop shop) => shop.Reach("AfterCommit");

        public void Handle(Add _, Shop shop)
        {
            shop.Step = (Id, ++Steps);
            shop.Reach("step");
        }
    }

    // Middleware that is added before the inbox's, so its After() runs later.
    public static class Outer
    {
        public static void After(Shop shop) => shop.Reach("outer middleware");
    }

    public static class Inner
    {
        public static void After(Shop shop) => shop.Reach("inner middleware");
    }

    public static class Handlers
    {
        public static Task Handle(Relay relay, IMessageBus bus) => bus.InvokeAsync(new Add(relay.Id));

        public static void Handle(Marker end, Service service) => service.Ended[end.Id] = true;
    }

    sealed class Interceptor : DbTransactionInterceptor
    {
        public override async ValueTask<InterceptionResult> TransactionCommittingAsync(
            DbTransaction transaction, TransactionEventData eventData, InterceptionResult result, CancellationToken cancellationToken = default)
        {
            ((Shop)eventData.Context!).Reach("interceptor");
            return result;
        }
    }

    // The tests of a class share one host, because it takes seconds to compile the handlers.
    public sealed class Service : IAsyncDisposable
    {
        IHost? host;

        // What the current test does at each place that a step passes.
        public Action<string, Shop> Work { get; set; } = null!;

        public bool Intercepts { get; set; }

        public bool HasBegun { get; set; }

        public ConcurrentDictionary<string, bool> Ended { get; } = [];

        public async Task<IMessageBus> BusAsync(Edition edition) =>
            new MessageBus((host ??= await StartAsync(edition)).Services.GetRequiredService<IWolverineRuntime>());

        public async ValueTask DisposeAsync()
        {
            if (host == null)
                return;
            await host.StopAsync();
            host.Dispose();
        }

        async Task<IHost> StartAsync(Edition edition)
        {
            await edition.AskAsync($"SELECT {Edition.Quoted}.idem_register('/')");
            var builder = Host.CreateEmptyApplicationBuilder(null);
            builder.Services.AddSingleton(this)
                .AddIdemInbox(options => (options.Schema, options.ConsumerNames[new("postgresql://bills")]) = (Edition.Schema, "/"))
                .AddDbContext<Shop>(shop => shop.UseNpgsql(edition.Name).AddInterceptors(Intercepts ? [new Interceptor()] : []));
            builder.UseWolverine(options =>
            {
                options.Discovery.DisableConventionalDiscovery().IncludeType<Bill>().IncludeType(typeof(Handlers));
                options.AddSagaType<Bill>("bill");
                options.Durability.Mode = DurabilityMode.Solo;
                options.Durability.ScheduledJobPollingTime = TimeSpan.FromMilliseconds(50);
                options.UsePostgresqlPersistenceAndTransport(edition.Name, "wolverine").AutoProvision();
                options.ListenToPostgresqlQueue("bills").BufferedInMemory().Sequential();
                options.Publish(rule => rule.MessagesImplementing<IRemote>().ToPostgresqlQueue("bills"));
                options.Policies.AddMiddleware(typeof(Outer));
                options.UseIdemInbox<Shop>();
                options.Policies.AddMiddleware(typeof(Inner));
                options.OnAnyException().RetryTimes(2);
            });
            var started = builder.Build();
            await started.StartAsync();
            return started;
        }
    }

    // Starts a saga, sends it one more message, and expects two steps with a row each.
    async Task TakeTwoStepsAsync(IRemote second, Action<string, Shop> work, bool intercepts = false)
    {
        (service.Work, service.Intercepts) = (work, intercepts);
        var bus = await service.BusAsync(Server);
        foreach (var message in new[] { new Open(Name), second })
        {
            service.HasBegun = false;
            await bus.SendAsync(message);
            await Wait.UntilAsync(async () => service.HasBegun);
            // The listener takes one message at a time, so another one marks the end of this one's tries.
            var end = $"{Guid.NewGuid()}";
            await bus.SendAsync(new Marker(end));
            await Wait.UntilAsync(async () => service.Ended.ContainsKey(end));
        }
        Assert.Equal("1 2", await Orders());
        Assert.Equal("2", await Server.AskAsync($"SELECT body ->> 'Steps' FROM wolverine.bill WHERE id = '{Name}'"));
    }

    // The title has a deferred foreign key.
    [Theory]
    [InlineData("step")]
    [InlineData("outer middleware")]
    [InlineData("AfterCommit")]
    public async Task A_try_that_violates_a_deferred_constraint_takes_no_step(string writer)
    {
        var tries = 0;
        await TakeTwoStepsAsync(new Add(Name), (place, shop) =>
        {
            if (place == writer)
                shop.Reserve(++tries % 2 == 1 ? "no such book" : "Dune");
        });
        Assert.Equal(4, tries);
    }

    [Fact]
    public async Task A_try_that_swallows_a_database_error_takes_no_step()
    {
        var tries = 0;
        await TakeTwoStepsAsync(new Add(Name), (place, shop) =>
        {
            if (place == "step" && ++tries % 2 == 1)
                Assert.Throws<PostgresException>(() => shop.Database.ExecuteSqlRaw("SELECT 1 / 0"));
            else if (place == "step")
                shop.Reserve("Dune");
        });
        Assert.Equal(4, tries);
    }

    [Theory]
    [InlineData(true, false)]
    [InlineData(false, true)]
    public async Task A_try_whose_last_changes_cannot_be_saved_takes_no_step(bool isInvoked, bool intercepts)
    {
        var tries = 0;
        await TakeTwoStepsAsync(isInvoked ? new Relay(Name) : new Add(Name), (place, shop) =>
        {
            if (place == "outer middleware")
                shop.Reserve(++tries % 2 == 1 ? "cannot be\0saved" : "Dune");
        }, intercepts);
        Assert.Equal(4, tries);
    }

    [Theory]
    [InlineData("After")]
    [InlineData("inner middleware")]
    [InlineData("outer middleware")]
    [InlineData("AfterCommit")]
    [InlineData("interceptor")]
    public Task A_later_write_may_satisfy_a_deferred_constraint(string writer) => TakeTwoStepsAsync(new Add(Name), (place, shop) =>
    {
        var title = $"{shop.Step}";
        if (place == "step")
            shop.Reserve(title);
        else if (place == writer)
            shop.Database.ExecuteSql($"INSERT INTO book VALUES ({title})");
    }, intercepts: writer == "interceptor");

    [Fact]
    public Task A_hook_of_every_save_may_rely_on_a_deferred_constraint() => TakeTwoStepsAsync(new Add(Name), (place, shop) =>
    {
        if (place != "step")
            return;
        shop.Reserve("Dune");
        shop.SavingChanges += (_, _) =>
        {
            var title = $"{Guid.NewGuid()}";
            shop.Database.ExecuteSql($"INSERT INTO reservation VALUES ('audit', 0, {title})");
            shop.Database.ExecuteSql($"INSERT INTO book VALUES ({title})");
        };
    });
}

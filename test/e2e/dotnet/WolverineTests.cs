// UseIdemInbox() with Wolverine on RabbitMQ.
using System.Collections.Concurrent;
using System.ComponentModel.DataAnnotations.Schema;
using IdemInbox;
using Microsoft.EntityFrameworkCore;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Hosting;
using Wolverine;
using Wolverine.EntityFrameworkCore;
using Wolverine.ErrorHandling;
using Wolverine.Persistence;
using Wolverine.Postgresql;
using Wolverine.RabbitMQ;

namespace Packages;

public class WolverineTests(PortableEdition edition) : EditionTests(edition)
{
    public record Order(string Consumer, string Plan);

    public record Reservation(string Consumer, string Plan);

    public record Confirmation(string Consumer);

    [Table("reservation"), PrimaryKey(nameof(Consumer), nameof(OrderId))]
    public class Row
    {
        [Column("consumer")] public required string Consumer { get; set; }
        [Column("order_id")] public int OrderId { get; set; }
        [NotMapped] public List<object> Events { get; } = [];
    }

    public class Shop(DbContextOptions<Shop> options) : DbContext(options)
    {
        public DbSet<Row> Rows => Set<Row>();
    }

    public class Repository(Shop shop)
    {
        public Row Add(Row row) => shop.Add(row).Entity;
    }

    public class Failures
    {
        readonly ConcurrentDictionary<string, bool> raised = [];

        public void Once(string plan, string point)
        {
            if (plan.Contains(point) && raised.TryAdd(plan + point, true))
                throw new FormatException(point);
        }
    }

    public static class Handlers
    {
        public static async Task Handle(Order order, Repository orders, IMessageBus bus, Failures failures)
        {
            var row = orders.Add(new Row { Consumer = order.Consumer, OrderId = 1 });
            if (order.Plan.Contains("event"))
                row.Events.Add(new Confirmation(order.Consumer));
            Task Invoke() => bus.InvokeAsync(new Reservation(order.Consumer, order.Plan));
            if (order.Plan.Contains("invoke"))
                await (order.Plan.Contains("twice") ? Task.WhenAll(Invoke(), Invoke()) : Invoke());
            failures.Once(order.Plan, "outer fails");
        }

        public static async Task<Confirmation> Handle(Reservation reservation, Shop shop, Failures failures)
        {
            shop.Add(new Row { Consumer = reservation.Consumer, OrderId = 2 });
            await shop.SaveChangesAsync();
            failures.Once(reservation.Plan, "inner fails");
            return new(reservation.Consumer);
        }
    }

    async Task<IHost> StartAsync(TestQueue input, TestQueue output, string setup)
    {
        var builder = Host.CreateEmptyApplicationBuilder(null);
        builder.Services.AddSingleton<Failures>().AddScoped<Repository>().AddIdemInbox(options => options.Schema = Edition.Schema);
        builder.UseWolverine(options =>
        {
            options.Discovery.DisableConventionalDiscovery().IncludeType(typeof(Handlers));
            options.Durability.Mode = DurabilityMode.Solo;
            options.UseRabbitMq(TestQueue.Broker.Uri);
            options.ListenToRabbitQueue(input.Name).ProcessInline().DefaultIncomingMessage<Order>();
            var confirmations = options.PublishMessage<Confirmation>().ToRabbitQueue(output.Name);
            options.UseIdemInbox<Shop>();
            options.OnException<FormatException>().RetryWithCooldown(TimeSpan.Zero, TimeSpan.Zero);
            if (setup == "pool")
                options.Services.AddDbContextPool<Shop>(shop => shop.UseNpgsql(Server.Name));
            else if (setup == "plain")
                options.Services.AddDbContext<Shop>(shop => shop.UseNpgsql(Server.Name), optionsLifetime: ServiceLifetime.Singleton);
            else
            {
                confirmations.UseDurableOutbox();
                options.PersistMessagesWithPostgresql(Server.Name, "wolverine");
                options.Services.AddDbContextWithWolverineIntegration<Shop>(shop => shop.UseNpgsql(Server.Name));
                options.UseEntityFrameworkCoreTransactions(TransactionMiddlewareMode.Lightweight);
                options.Policies.AutoApplyTransactions();
                options.PublishDomainEventsFromEntityFrameworkCore<Row>(row => row.Events);
            }
        });
        var host = builder.Build();
        await host.StartAsync();
        return host;
    }

    // Delivers a message twice. The listener takes one at a time, so a third marks the end.
    async Task<string> PlayAsync(TestQueue input, string plan)
    {
        var (id, consumer) = (Guid.NewGuid(), Name + plan);
        for (var copy = 0; copy < 2; copy++)
            await input.PublishAsync($"{id}", $$"""{"Consumer": "{{consumer}}", "Plan": "{{plan}}"}""");
        await input.PublishAsync($"{Guid.NewGuid()}", $$"""{"Consumer": "{{id}}", "Plan": ""}""");
        await Wait.UntilAsync(async () => await Server.OrdersAsync($"{id}") != "" || (await input.CountAsync()).Item3 > 0);
        return await Server.OrdersAsync(consumer);
    }

    [Theory]
    [InlineData("plain")]
    [InlineData("pool")]
    [InlineData("outbox")]
    public async Task An_invoked_handler_commits_and_sends_with_its_caller(string setup)
    {
        await using var input = await TestQueue.CreateAsync();
        await using var output = await TestQueue.CreateAsync();
        using var host = await StartAsync(input, output, setup);
        Assert.Equal("1", await PlayAsync(input, "outer fails"));
        Assert.Equal("1 2", await PlayAsync(input, "invoke, outer fails"));
        Assert.Equal("1 2", await PlayAsync(input, "invoke, inner fails"));
        Assert.Equal("1 2 2", await PlayAsync(input, "invoke twice"));
        await host.Services.GetRequiredService<IMessageBus>().InvokeAsync(new Reservation(Name, "outside a handler"));
        Assert.Equal("2", await Orders());
        await Wait.UntilAsync(async () => (await output.CountAsync()).Item1 >= 5);
        await host.StopAsync();
        Assert.Equal(5u, (await output.CountAsync()).Item1);
    }

    [Theory]
    [InlineData("event")]
    [InlineData("invoke")]
    public async Task Its_outbox_stores_a_message_with_the_work(string plan)
    {
        await using var input = await TestQueue.CreateAsync();
        await using var output = await TestQueue.CreateAsync();
        using var host = await StartAsync(input, output, "outbox");
        await Server.AskAsync("""
            CREATE TABLE IF NOT EXISTS stored (started timestamptz, relation name);
            TRUNCATE stored;
            CREATE OR REPLACE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS
                'BEGIN INSERT INTO stored VALUES (now(), TG_TABLE_NAME); RETURN NULL; END';
            CREATE TRIGGER noted AFTER INSERT ON wolverine.wolverine_outgoing_envelopes FOR EACH ROW EXECUTE FUNCTION note();
            CREATE TRIGGER noted AFTER INSERT ON reservation FOR EACH ROW EXECUTE FUNCTION note();
            """);
        try
        {
            await PlayAsync(input, plan);
            await Wait.UntilAsync(async () => (await output.CountAsync()).Item1 == 1);
            Assert.Equal(1L, await Server.AskAsync("""
                SELECT count(*) FROM stored WHERE relation <> 'reservation'
                AND started IN (SELECT started FROM stored WHERE relation = 'reservation')
                """));
        }
        finally
        {
            await host.StopAsync();
            await Server.AskAsync("DROP FUNCTION note CASCADE");
        }
    }
}

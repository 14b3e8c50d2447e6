// UseIdemInbox() with Wolverine on RabbitMQ.
using System.Collections.Concurrent;
using System.ComponentModel.DataAnnotations.Schema;
using System.Diagnostics;
using IdemInbox;
using Microsoft.EntityFrameworkCore;
using Microsoft.EntityFrameworkCore.Storage;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Hosting;
using Wolverine;
using Wolverine.Configuration;
using Wolverine.EntityFrameworkCore;
using Wolverine.ErrorHandling;
using Wolverine.Persistence;
using Wolverine.Postgresql;
using Wolverine.Postgresql.Transport.NServiceBus;
using Wolverine.RabbitMQ;
using Wolverine.RabbitMQ.Internal;

namespace Packages;

public class WolverineTests(PortableEdition edition) : EditionTests(edition)
{
    public record Order(string Consumer, string Plan);

    public record Reservation(string Consumer, string Plan);

    public record Relay(string Consumer, string Plan);

    public record Entry(string Consumer, string Plan);

    public record Undo(string Consumer, string Plan);

    public record Confirmation(string Consumer);

    public record Announcement;

    public record Notice;

    public record Sequel(string Consumer);

    // Its local queue is buffered by choice.
    public record Aside(string Consumer);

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

    public class Ledger(DbContextOptions<Ledger> options) : DbContext(options)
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

        public bool IsFirst(string key) => raised.TryAdd(key, true);

        public void Once(string plan, string point)
        {
            if (plan.Contains(point) && raised.TryAdd(plan + point, true))
                throw new FormatException(point);
        }
    }

    public static class Handlers
    {
        public static async Task Handle(Order order, Repository orders, IMessageContext bus, Failures failures)
        {
            var row = orders.Add(new Row { Consumer = order.Consumer, OrderId = 1 });
            if (order.Plan.Contains("event"))
                row.Events.Add(new Confirmation(order.Consumer));
            if (order.Plan is "never durable" or "relayed")
                await bus.PublishAsync<object>(order.Plan == "relayed" ? new Announcement() : new Notice());
            if (order.Plan is "sequel" or "aside")
                await bus.PublishAsync<object>(order.Plan == "aside" ? new Aside(order.Consumer) : new Sequel(order.Consumer));
            if (order.Plan.Contains("reschedule"))
                await bus.ReScheduleCurrentAsync(DateTimeOffset.UtcNow.AddYears(1));
            if (order.Plan.Contains("nested"))
                await bus.InvokeAsync(new Relay(order.Consumer, "invoke, return"));
            Task Invoke() => bus.InvokeAsync(new Reservation(order.Consumer, order.Plan));
            if (order.Plan.Contains("invoke"))
                await (order.Plan.Contains("twice") ? Task.WhenAll(Invoke(), Invoke()) : Invoke());
            failures.Once(order.Plan, "outer fails");
        }

        public static async Task Handle(Undo undo, Shop shop, Failures failures)
        {
            if (undo.Plan != "" && failures.IsFirst(undo.Consumer) | undo.Plan == "goes on")
                await shop.Database.RollbackTransactionAsync();
            await shop.Database.ExecuteSqlRawAsync(Edition.Insert(undo.Consumer, 1));
            failures.Once(undo.Plan, "rethrows");
        }

        public static Notice Handle(Announcement _) => new();

        public static void Handle(Sequel sequel, Shop shop) => shop.Add(new Row { Consumer = sequel.Consumer + " later", OrderId = 3 });

        public static void Handle(Aside aside, Shop shop) => Handle(new Sequel(aside.Consumer), shop);

        public static void Handle(Entry entry, Ledger ledger, Failures failures)
        {
            ledger.Add(new Row { Consumer = entry.Consumer, OrderId = 1 });
            ledger.SavingChanges += (_, _) => failures.Once(entry.Plan, "save fails");
        }

        // It takes no DbContext, so Wolverine's EF Core middleware skips it.
        public static async Task<Confirmation?> Handle(Relay relay, IMessageBus bus, Failures failures)
        {
            if (relay.Plan.Contains("invoke"))
                await bus.InvokeAsync(new Reservation(relay.Consumer, relay.Plan));
            if (relay.Plan.Contains("nested"))
                await bus.InvokeAsync(new Relay(relay.Consumer, "invoke, return"));
            if (relay.Plan.Contains("schedule"))
                await bus.ScheduleAsync(new Confirmation(relay.Consumer), TimeSpan.FromMilliseconds(500));
            failures.Once(relay.Plan, "outer fails");
            return relay.Plan.Contains("return") ? new(relay.Consumer) : null;
        }

        public static async Task<Confirmation> Handle(Reservation reservation, Shop shop, Failures failures)
        {
            shop.Add(new Row { Consumer = reservation.Consumer, OrderId = 2 });
            await shop.SaveChangesAsync();
            failures.Once(reservation.Plan, "inner fails");
            return new(reservation.Consumer);
        }
    }

    async Task<IHost> StartAsync(
        TestQueue input, TestQueue output, string setup, Type? incoming = null, CommitHooks? hooks = null, string settings = "")
    {
        void Connect(DbContextOptionsBuilder shop)
        {
            shop.UseNpgsql($"{Server.Name};{settings}");
            hooks?.AddTo(shop);
        }

        var builder = Host.CreateEmptyApplicationBuilder(null);
        builder.Services.AddSingleton<Failures>().AddScoped<Repository>().AddIdemInbox(options => options.Schema = Edition.Schema);
        builder.UseWolverine(options =>
        {
            options.Discovery.DisableConventionalDiscovery().IncludeType(typeof(Handlers));
            options.Durability.Mode = DurabilityMode.Solo;
            options.Durability.ScheduledJobFirstExecution = options.Durability.ScheduledJobPollingTime = TimeSpan.FromMilliseconds(200);
            options.UseRabbitMq(TestQueue.Broker.Uri);
            var listener = options.ListenToRabbitQueue(input.Name).DefaultIncomingMessage(incoming ?? typeof(Order));
            _ = setup.StartsWith("durable", StringComparison.Ordinal)
                ? listener.UseDurableInbox().Sequential().DisableDeadLetterQueueing() : listener.ProcessInline();
            // That is how the mappers of Pulsar, Redis and Pub/Sub read an id.
            if (setup == "durable, GUIDs only")
                listener.UseInterop((_, mapper) => mapper.MapIncomingProperty(envelope => envelope.Id,
                    (envelope, sent) => envelope.Id = Guid.TryParse(sent.MessageId, out var id) ? id : Guid.Empty));
            if (setup == "other mapping")
                listener.UseInterop((_, mapper) => mapper.MapPropertyToHeader(envelope => envelope.Source!, "origin"));
            if (setup == "earlier policy")
                options.Policies.Add(new LambdaEndpointPolicy<RabbitMqQueue>((queue, _) => MapIdFromHeader(queue)));
            var confirmations = options.PublishMessage<Confirmation>().ToRabbitQueue(output.Name);
            options.OnException(error => error is FormatException or InvalidOperationException || hooks != null)
                .RetryWithCooldown(TimeSpan.Zero, TimeSpan.Zero);
            options.UseIdemInbox<Shop>();
            options.LocalQueueFor<Aside>().BufferedInMemory();
            options.Services.AddDbContext<Ledger>(ledger => ledger.UseNpgsql(Server.Name), optionsLifetime: ServiceLifetime.Singleton);
            // The store's own commits do not wait for an absent standby.
            if (setup != "no store")
                options.PersistMessagesWithPostgresql(
                    $"{(setup == "store elsewhere" ? Database.Name : Server.Name)};Options=-c synchronous_commit=local", "wolverine");
            if (setup == "sent inline")
                confirmations.SendInline();
            if (setup is "never durable" or "relayed")
                options.UseNServiceBusPostgresqlInterop("foreign_bus", autoProvision: true)
                    .PublishMessage<Notice>().ToNServiceBusPostgresqlQueue("notices");
            if (setup == "relayed")
                options.LocalQueueFor<Announcement>().UseDurableInbox();
            if (setup == "pool")
                options.Services.AddDbContextPool<Shop>(Connect);
            else if (setup == "plain")
                options.Services.AddDbContext<Shop>(Connect, optionsLifetime: ServiceLifetime.Singleton);
            else if (setup is not ("outbox" or "eager"))
                options.Services.AddDbContext<Shop>(Connect);
            else
            {
                confirmations.UseDurableOutbox();
                options.Services.AddDbContextWithWolverineIntegration<Shop>(Connect);
                options.UseEntityFrameworkCoreTransactions(setup == "eager" ? TransactionMiddlewareMode.Eager : TransactionMiddlewareMode.Lightweight);
                options.Policies.AutoApplyTransactions();
                options.PublishDomainEventsFromEntityFrameworkCore<Row>(row => row.Events);
            }
        });
        var host = builder.Build();
        await host.StartAsync();
        return host;
    }

    static void MapIdFromHeader(RabbitMqQueue queue)
    {
        if (queue.IsListener)
            ((IDelayedEndpointConfiguration)new RabbitMqListenerConfiguration(queue, null!).UseInterop((_, mapper) =>
                mapper.MapIncomingProperty(envelope => envelope.Id, (envelope, sent) =>
                    envelope.Id = Guid.Parse((byte[])sent.Headers!["event-id"]!)))).Apply();
    }

    // Delivers copies of a message. The listener takes one at a time, so another message marks the end.
    async Task<string> PlayAsync(TestQueue input, string plan, int copies = 2)
    {
        var (id, consumer) = (Guid.NewGuid(), Name + plan);
        for (var copy = 0; copy < copies; copy++)
            await input.PublishAsync($"{id}", $$"""{"Consumer": "{{consumer}}", "Plan": "{{plan}}"}""");
        await input.PublishAsync($"{Guid.NewGuid()}", $$"""{"Consumer": "{{id}}", "Plan": ""}""");
        await Wait.UntilAsync(async () => await Server.OrdersAsync($"{id}") != "");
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
    [InlineData("outbox", typeof(Relay))]
    [InlineData("store only", typeof(Relay))]
    [InlineData("outbox", typeof(Order))]
    public async Task A_handler_without_a_context_stores_each_message_once_with_the_claim(string setup, Type incoming)
    {
        await using var input = await TestQueue.CreateAsync();
        await using var output = await TestQueue.CreateAsync();
        using var host = await StartAsync(input, output, setup, incoming);
        // A sequence counts the attempts that are rolled back, too. A transaction with a claim has locked the inbox's tables.
        await Server.AskAsync($"""
            CREATE SEQUENCE outside;
            CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN
                PERFORM nextval('outside') WHERE NOT EXISTS (SELECT FROM pg_locks JOIN pg_class c ON c.oid = relation
                    WHERE pid = pg_backend_pid() AND relnamespace = '{Edition.Quoted}'::regnamespace);
                RETURN NEW;
            END$$;
            CREATE TRIGGER noted BEFORE INSERT ON wolverine.wolverine_outgoing_envelopes FOR EACH ROW EXECUTE FUNCTION note();
            """);
        var sent = 0u;
        async Task Expect(uint messages, string plan)
        {
            var id = Guid.NewGuid();
            for (var copy = 0; copy < 2; copy++)
                await input.PublishAsync($"{id}", $$"""{"Consumer": "{{id}}", "Plan": "{{plan}}"}""");
            sent += messages;
            await Wait.UntilAsync(async () => (await output.CountAsync()).Item1 >= sent || await StoredOutside());
            Assert.False(await StoredOutside(), plan);
        }
        async Task<bool> StoredOutside() => await Server.AskAsync("SELECT is_called FROM outside") is true;
        try
        {
            await Expect(2, "nested");
            if (incoming == typeof(Relay))
            {
                await Expect(1, "return");
                await Expect(1, "invoke");
                await Expect(2, "invoke, return, outer fails");
                await Server.AskAsync("DROP TRIGGER noted ON wolverine.wolverine_outgoing_envelopes");    // it is stored again when due
                await Expect(2, "schedule, return");
            }
        }
        finally
        {
            await host.StopAsync();
            await Server.AskAsync("DROP FUNCTION note CASCADE; DROP SEQUENCE outside");
        }
        Assert.Equal(sent, (await output.CountAsync()).Item1);
    }

    // Each message has one copy, so only a retry can bring its work back. If its commit is not confirmed, the error queue has it.
    [Theory]
    [InlineData("plain", false)]
    [InlineData("plain", true)]
    [InlineData("outbox", false)]
    [InlineData("outbox", true)]
    public async Task A_hook_that_aborts_the_transaction_loses_no_message(string setup, bool seesCommits)
    {
        await using var input = await TestQueue.CreateAsync();
        await using var output = await TestQueue.CreateAsync();
        var hooks = new CommitHooks(seesCommits);
        using var host = await StartAsync(input, output, setup, hooks: hooks);
        var events = 0u;
        async Task ExpectOnceAsync(string hook, string plan)
        {
            // The previous message has committed, so none of its hooks is left to run.
            hooks.Next = hook;
            var orders = await PlayAsync(input, $"{Guid.NewGuid()} {plan}", copies: 1);
            Assert.Null(hooks.Next);
            Assert.Matches(plan switch { "rolls back" => "^$", "rethrows" => "^1$", _ => "^1?$" }, orders);
            if (orders == "" || (plan == "event" && hook == CommitHooks.OfCommit))
                await input.TakeDeadAsync();
            else if (setup == "outbox" && plan == "event")
                events++;
        }

        // Without an interceptor of commits, a healthy transaction costs no further round trip.
        var checks = 0;
        using var queries = new ActivityListener
        {
            ShouldListenTo = source => source.Name == "Npgsql",
            Sample = (ref _) => ActivitySamplingResult.AllData,
            ActivityStopped = span => Interlocked.Add(ref checks, span.Tags.Count(tag => $"{tag.Value}".Contains("pg_xact_status"))),
        };
        ActivitySource.AddActivityListener(queries);
        Assert.Equal(("1", seesCommits), (await PlayAsync(input, "healthy"), checks > 0));

        var names = seesCommits ? [CommitHooks.OfCommit] : CommitHooks.OfSave;
        foreach (var hook in names)
            await ExpectOnceAsync(hook, "event");
        var last = seesCommits ? CommitHooks.OfCommit : "SavedChanges";
        hooks.Action = context => context.Database.RollbackTransaction();
        await ExpectOnceAsync(last, "rolls back");
        hooks.Action = context => context.Database.CurrentTransaction!.GetDbTransaction().Rollback();
        await ExpectOnceAsync(last, "rolls back");
        hooks.Action = context =>
        {
            context.Database.RollbackTransaction();
            throw new InvalidOperationException();
        };
        await ExpectOnceAsync(last, "rethrows");

        await Wait.UntilAsync(async () => (await output.CountAsync()).Item1 >= events);
        await host.StopAsync();
        Assert.Equal(events, (await output.CountAsync()).Item1);
    }

    [Fact]
    public async Task A_handler_that_rolls_back_is_retried_only_if_it_throws()
    {
        await using var input = await TestQueue.CreateAsync();
        await using var output = await TestQueue.CreateAsync();
        using var host = await StartAsync(input, output, "pool", typeof(Undo));
        Assert.Equal("1 1", await PlayAsync(input, "rethrows", copies: 1));     // the first one is its note of the failure
        Assert.Equal("1", await PlayAsync(input, "goes on", copies: 1));
        await Wait.UntilAsync(async () => (await input.CountAsync()).Item3 == 1);
        await host.StopAsync();
    }

    [Theory]
    [InlineData("no store")]
    [InlineData("store elsewhere")]
    [InlineData("sent inline")]
    public async Task A_try_whose_messages_cannot_be_stored_fails_before_its_commit(string setup)
    {
        await using var input = await TestQueue.CreateAsync();
        await using var output = await TestQueue.CreateAsync();
        using var host = await StartAsync(input, output, setup);
        Assert.Equal("1", await PlayAsync(input, "sends nothing"));
        Assert.Equal("", await PlayAsync(input, "invoke", copies: 1));
        await input.TakeDeadAsync();
        // A local queue is durable if there is a store, and then its messages must be stored too.
        Assert.Equal(setup == "store elsewhere" ? "" : "1", await PlayAsync(input, "sequel", copies: 1));
        if (setup == "store elsewhere")
            await input.TakeDeadAsync();
        Assert.Equal("1", await PlayAsync(input, "aside"));
        await Wait.UntilAsync(async () => await Server.OrdersAsync(Name + "aside later") == "3");
        await host.StopAsync();
        Assert.Equal(0u, (await output.CountAsync()).Item1);
    }

    [Theory]
    [InlineData("never durable", 0)]
    [InlineData("relayed", 1)]
    public async Task Only_a_local_queues_handler_may_send_to_an_endpoint_without_a_durable_mode(string setup, long notices)
    {
        await using var input = await TestQueue.CreateAsync();
        await using var output = await TestQueue.CreateAsync();
        await Server.AskAsync("DROP SCHEMA IF EXISTS foreign_bus CASCADE; CREATE SCHEMA foreign_bus");
        using var host = await StartAsync(input, output, setup);
        Assert.Equal(notices == 0 ? "" : "1", await PlayAsync(input, setup, copies: 1));
        if (notices == 0)
            await input.TakeDeadAsync();
        await Wait.UntilAsync(async () => notices.Equals(await Server.AskAsync("SELECT count(*) FROM foreign_bus.notices")));
        await host.StopAsync();
    }

    [Theory]
    [InlineData("no store", "order-1", "order-2")]
    [InlineData("durable", "order-1", "order 2")]
    [InlineData("other mapping", "order-1", "order-2")]
    [InlineData("durable, GUIDs only", "0199c82c-c000-7000-8000-000000000001", "0199c82c-c000-7000-8000-000000000002")]
    public async Task A_senders_id_counts_and_a_message_without_one_is_set_aside(string setup, string first, string second)
    {
        await using var input = await TestQueue.CreateAsync();
        await using var output = await TestQueue.CreateAsync();
        using var host = await StartAsync(input, output, setup);
        foreach (var id in new[] { first, null, first, second })
            await input.PublishAsync(id, $$"""{"Consumer": "{{Name}}", "Plan": ""}""");
        await input.PublishAsync($"{Guid.NewGuid()}", $$"""{"Consumer": "{{Name}} end", "Plan": ""}""");
        await Wait.UntilAsync(async () => await Server.OrdersAsync(Name + " end") != "");
        Assert.Equal("1 1", await Orders());
        await Wait.UntilAsync(async () => (await input.CountAsync()).Item3 == 1 || (setup != "no store" && await Server.AskAsync(
            $"SELECT count(*) = 1 FROM wolverine.wolverine_dead_letters WHERE received_at LIKE '%{input.Name}'") is true));
        await host.StopAsync();
    }

    [Fact]
    public async Task An_earlier_policy_keeps_its_mapping_of_ids()
    {
        await using var input = await TestQueue.CreateAsync();
        await using var output = await TestQueue.CreateAsync();
        using var host = await StartAsync(input, output, "earlier policy");
        var id = Guid.NewGuid();
        foreach (var (eventId, consumer) in new[] { (id, Name), (id, Name), (Guid.NewGuid(), Name + " end") })
            await input.PublishAsync(
                $"{Guid.NewGuid()}", $$"""{"Consumer": "{{consumer}}", "Plan": ""}""", new() { ["event-id"] = $"{eventId}" });
        await Wait.UntilAsync(async () => await Server.OrdersAsync(Name + " end") != "");
        Assert.Equal("1", await Orders());
        await host.StopAsync();
    }

    [Fact]
    public async Task Work_on_another_context_is_retried_after_its_save_fails()
    {
        await using var input = await TestQueue.CreateAsync();
        await using var output = await TestQueue.CreateAsync();
        using var host = await StartAsync(input, output, "outbox", typeof(Entry));
        Assert.Equal("1", await PlayAsync(input, "save fails"));
        await host.StopAsync();
    }

    // In its eager mode, Wolverine swallows the error of a commit that it finds to have succeeded, but the try still fails.
    [Theory]
    [InlineData("outbox", "event")]
    [InlineData("outbox", "event, reschedule")]
    [InlineData("eager", "")]
    public async Task Its_middlewares_commit_fails_the_try_if_it_outlasts_the_wait_for_a_standby(string setup, string plan)
    {
        await using var input = await TestQueue.CreateAsync();
        await using var output = await TestQueue.CreateAsync();
        using var host = await StartAsync(input, output, setup, settings: "Command Timeout=1");
        await Server.AskAsync($"SELECT {Edition.Quoted}.idem_register('{input.Name}')");
        await using (await AbsentStandby.NameAsync(Server))
            await Wait.UntilAsync(async () =>     // on a busy machine, a statement before the commit can time out too
            {
                await input.PublishAsync($"{Guid.NewGuid()}", $$"""{"Consumer": "{{Name}}", "Plan": "{{plan}}"}""");
                await input.TakeDeadAsync();
                return await Orders() != "";
            });
        await host.StopAsync();
        Assert.Equal(("1", 0u), (await Orders(), (await output.CountAsync()).Item1));
        // Its event has committed too, and waits for Wolverine's recovery.
        Assert.Equal(plan != "", null != await Server.AskAsync(
            $"DELETE FROM wolverine.wolverine_outgoing_envelopes WHERE destination LIKE '%{output.Name}' RETURNING id"));
    }

    [Theory]
    [InlineData("outbox", "event", true)]
    [InlineData("outbox", "invoke", true)]
    [InlineData("outbox", "sequel", true)]
    [InlineData("plain", "sequel", true)]
    [InlineData("plain", "aside", false)]
    public async Task A_message_is_stored_with_the_work_unless_its_queue_is_buffered_by_choice(string setup, string plan, bool isStored)
    {
        await using var input = await TestQueue.CreateAsync();
        await using var output = await TestQueue.CreateAsync();
        using var host = await StartAsync(input, output, setup);
        await Server.AskAsync("""
            CREATE TABLE IF NOT EXISTS stored (started timestamptz, relation name);
            TRUNCATE stored;
            CREATE OR REPLACE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS
                'BEGIN INSERT INTO stored VALUES (now(), TG_TABLE_NAME); RETURN NULL; END';
            CREATE TRIGGER noted AFTER INSERT ON wolverine.wolverine_outgoing_envelopes FOR EACH ROW EXECUTE FUNCTION note();
            CREATE TRIGGER noted AFTER INSERT ON wolverine.wolverine_incoming_envelopes FOR EACH ROW EXECUTE FUNCTION note();
            CREATE TRIGGER noted AFTER INSERT ON reservation FOR EACH ROW EXECUTE FUNCTION note();
            """);
        try
        {
            await PlayAsync(input, plan);
            await Wait.UntilAsync(async () => (await output.CountAsync()).Item1 == 1 || await Server.OrdersAsync($"{Name}{plan} later") == "3");
            Assert.Equal(isStored ? 1L : 0L, await Server.AskAsync("""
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

// Each kind of receiver in the table of docs/packages/wolverine.md, with and without the guards. Equal messages share an id.
using System.Collections.Concurrent;
using System.ComponentModel.DataAnnotations.Schema;
using IdemInbox;
using Microsoft.EntityFrameworkCore;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Hosting;
using Wolverine;
using Wolverine.Attributes;
using Wolverine.EntityFrameworkCore;
using Wolverine.ErrorHandling;
using Wolverine.Persistence;
using Wolverine.Postgresql;
using Wolverine.RabbitMQ;
using Wolverine.RDBMS;
using Wolverine.Runtime;
using Wolverine.Runtime.Handlers;

namespace Packages;

public class WolverineReceivers(ExtensionEdition edition, WolverineReceiverTests.Service service)
    : WolverineReceiverTests(edition, service, autoApplies: true);

public sealed class WolverinePortable : GuardedPortable;

public class WolverineReceiversWithGuards(WolverinePortable edition, WolverineReceiverTests.Service service)
    : WolverineReceiverTests(edition, service, autoApplies: false), IClassFixture<WolverinePortable>;

public abstract class WolverineReceiverTests(Edition edition, WolverineReceiverTests.Service service, bool autoApplies)
    : EditionTests(edition), IClassFixture<WolverineReceiverTests.Service>
{
    // These go through the broker. Their Id is the test's name.
    public interface IRemote;

    public record Write(string Id, int Order, string Plan = "") : IRemote;

    public record Book(string Id) : IRemote;

    public record Extend(string Id) : IRemote;

    public record Expire(string Id) : TimeoutMessage(Moment);

    public record Open(string Id) : IRemote;

    public record Add(string Id, int Number, string Title = "Dune") : IRemote;

    public record Item(string Id) : IRemote;

    public record Announce(string Id) : IRemote;

    public record Notice(string Id);

    public record Ask(string Id) : IRemote;

    public record Reply(Uri? Queue);

    [Table("reservation")]
    public class Row
    {
        [Column("consumer")] public required string Consumer { get; set; }
        [Column("order_id")] public int OrderId { get; set; }
        [Column("title")] public required string Title { get; set; }
    }

    public class Shop(DbContextOptions<Shop> options) : DbContext(options)
    {
        public void Add(string consumer, int order, string title = "Dune") =>
            Add(new Row { Consumer = consumer, OrderId = order, Title = title });

        protected override void OnModelCreating(ModelBuilder modelBuilder)
        {
            modelBuilder.Entity<Row>().HasKey(row => new { row.Consumer, row.OrderId });
            modelBuilder.Entity<Trip>().ToTable("trip").Ignore(trip => trip.Version);
        }
    }

    // A saga in the context.
    public class Trip : Saga
    {
        public string Id { get; set; } = "";
        public int Steps { get; set; }

        public static Trip Start(Book book) => new() { Id = book.Id };

        // In Wolverine's default mode, its transaction begins before the inbox's middleware runs.
        [Transactional(Mode = TransactionMiddlewareMode.Eager)]
        public Expire Handle(Extend extend, Shop shop, Service service)
        {
            shop.Add(Id, ++Steps);
            shop.SaveChanges();
            return service.IsFirst(extend) ? throw new DbUpdateException() : new(Id);
        }

        public void Handle(Expire _, Shop shop) => shop.Add(Id, ++Steps);
    }

    // A saga in Wolverine's own storage.
    public class Tab : Saga
    {
        public string Id { get; set; } = "";
        public int Steps { get; set; }

        public void Handle(Add add, Shop shop) => shop.Add(Id, ++Steps, add.Title);
    }

    public static class Writer
    {
        public static async Task<HandlerContinuation> BeforeAsync(Write write, Shop shop)
        {
            if (write.Plan != "stops")
                return HandlerContinuation.Continue;
            shop.Add(write.Id, write.Order);
            await shop.SaveChangesAsync();
            return HandlerContinuation.Stop;
        }

        public static async Task Handle(Write write, Shop shop, IMessageContext context, Service service)
        {
            var isFirst = service.IsFirst(write);
            shop.Add(write.Id, write.Order);
            if (write.Plan == "fails" || (write.Plan == "fails once" && isFirst))
                throw write.Plan == "fails" ? new InvalidDataException() : new FormatException();
            if (write.Plan == "reschedules" && isFirst)
                await context.ReScheduleCurrentAsync(DateTimeOffset.UtcNow + Moment);
            if (write.Plan == "responds")
                await context.RespondToSenderAsync(new Write(write.Id, write.Order + 1));
        }
    }

    public static class Handlers
    {
        public static Tab Handle(Open open) => new() { Id = open.Id };

        public static Reply Handle(Ask ask, Shop shop, Envelope envelope)
        {
            shop.Add(ask.Id, 1);
            return new(envelope.ReplyUri);
        }

        public static void Handle(Fault<Write> fault, Shop shop) => shop.Add(fault.Message.Id, -fault.Message.Order);

        public static void Handle(Item[] items, Shop shop) => shop.Add(items[0].Id, items.Length);

        public static void Handle(Announce announce, Shop shop) => shop.Add(announce.Id, 1);
    }

    public static class SeparatedHandler
    {
        public static void Handle(Announce announce, Shop shop) => shop.Add(announce.Id, 2);
    }

    public class NoticeHandler(Edition edition) : MessageHandler<Notice>
    {
        protected override Task HandleAsync(Notice message, MessageContext context, CancellationToken cancellation) =>
            edition.AskAsync(Edition.Insert(message.Id, 1));
    }

    // The tests of a class share one host, because it takes seconds to compile the handlers.
    public sealed class Service : IAsyncDisposable
    {
        readonly ConcurrentDictionary<object, Guid> ids = [];
        readonly ConcurrentDictionary<object, bool> seen = [];
        TestQueue? input, temporary;
        IHost? host;

        public Uri InputQueue => new($"rabbitmq://queue/{input!.Name}");

        public Uri TemporaryQueue => new($"rabbitmq://queue/{temporary!.Name}");

        public bool IsFirst(object message) => seen.TryAdd(message, true);

        public async Task<IMessageBus> BusAsync(Edition edition, bool autoApplies) =>
            new MessageBus((host ??= await StartAsync(edition, autoApplies)).Services.GetRequiredService<IWolverineRuntime>());

        public async ValueTask DisposeAsync()
        {
            if (host == null)
                return;
            await host.StopAsync();
            host.Dispose();
            await input!.DisposeAsync();
            await temporary!.DisposeAsync();
        }

        async Task<IHost> StartAsync(Edition edition, bool autoApplies)
        {
            (input, temporary) = (await TestQueue.CreateAsync(), await TestQueue.CreateAsync());
            await edition.AskAsync($"""
                SELECT {Edition.Quoted}.idem_register('{input.Name}');
                CREATE TABLE trip ("Id" text PRIMARY KEY, "Steps" int)
                """);
            var builder = Host.CreateEmptyApplicationBuilder(null);
            builder.Services.AddSingleton(this).AddIdemInbox(options => options.Schema = Edition.Schema);
            builder.UseWolverine(options =>
            {
                options.Discovery.DisableConventionalDiscovery().IncludeType<Trip>().IncludeType<Tab>()
                    .IncludeType(typeof(Writer)).IncludeType(typeof(Handlers)).IncludeType(typeof(SeparatedHandler));
                options.AddMessageHandler(new NoticeHandler(edition));
                options.MultipleHandlerBehavior = MultipleHandlerBehavior.Separated;
                options.BatchMessagesOf<Item>(batch => (batch.BatchSize, batch.TriggerTime) = (2, TimeSpan.FromMinutes(3)));
                options.AddSagaType<Tab>("tab");
                options.PublishFaultEvents();
                options.Durability.Mode = DurabilityMode.Solo;
                options.Durability.ScheduledJobFirstExecution = options.Durability.ScheduledJobPollingTime = Moment;
                options.PersistMessagesWithPostgresql(edition.Name, "wolverine");
                options.Services.AddDbContextWithWolverineIntegration<Shop>(shop => shop.UseNpgsql(edition.Name));
                options.UseEntityFrameworkCoreTransactions(TransactionMiddlewareMode.Lightweight);
                if (autoApplies)
                    options.Policies.AutoApplyTransactions();
                options.UseIdemInbox<Shop>(unclaimedHandlers: [typeof(Handlers), typeof(SeparatedHandler)]);
                options.OnException<FormatException>().ScheduleRetry(Moment);
                options.OnException(error => error is Npgsql.PostgresException or DbUpdateException).RetryOnce();
                UseQueues(options);
            });
            var started = builder.Build();
            await started.StartAsync();
            return started;
        }

        // Only the input queue is registered as a consumer.
        void UseQueues(WolverineOptions options)
        {
            options.UseRabbitMq(TestQueue.Broker.Uri).DisableSystemRequestReplyQueueDeclaration();
            options.ListenToRabbitQueue(input!.Name).ProcessInline().UseForReplies();
            options.ListenToRabbitQueue(temporary!.Name).ProcessInline();
            options.Publish(rule => rule.MessagesImplementing<IRemote>().Message<Fault<Write>>()
                .ToRabbitQueue(input.Name).SendInline().CustomizeOutgoing(Identify));
            options.PublishMessage<Notice>().ToRabbitQueue(temporary.Name).SendInline().CustomizeOutgoing(Identify);
        }

        void Identify(Envelope envelope)
        {
            envelope.Id = ids.GetOrAdd(envelope.Message!, envelope.Id);
            if (envelope.Message is Ask)
                envelope.ReplyUri = TemporaryQueue;
        }
    }

    static readonly TimeSpan Moment = TimeSpan.FromMilliseconds(100);

    Task<IMessageBus> BusAsync() => service.BusAsync(Server, autoApplies);

    async Task SendTwiceAsync(params object[] messages)
    {
        var bus = await BusAsync();
        foreach (var message in messages)
            for (var copy = 0; copy < 2; copy++)
                await bus.SendAsync(message);
    }

    // The listener takes one message at a time, so another one marks the end.
    async Task ExpectAsync(string orders)
    {
        await Wait.UntilAsync(async () => (await Orders()).Length >= orders.Length);
        var end = $"{Guid.NewGuid()}";
        await (await BusAsync()).SendAsync(new Write(end, 1));
        await Wait.UntilAsync(async () => await Server.OrdersAsync(end) != "");
        Assert.Equal(orders, await Orders());
    }

    [Fact]
    public async Task A_saga_in_the_context_takes_each_step_and_its_timeout_once()
    {
        await SendTwiceAsync(new Book(Name), new Extend(Name));
        await ExpectAsync("1 2");
    }

    // Each message has one copy at first, so only a retry can bring its step back.
    [Fact]
    public async Task A_saga_in_the_storage_of_Wolverine_loses_no_step_when_its_commit_fails()
    {
        var bus = await BusAsync();
        await Server.AskAsync("""
            CREATE SEQUENCE commits;
            CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS
                $$BEGIN ASSERT nextval('commits') NOT IN (1, 3); RETURN NULL; END$$;
            CREATE CONSTRAINT TRIGGER refused AFTER INSERT OR UPDATE ON wolverine.tab INITIALLY DEFERRED
                FOR EACH ROW EXECUTE FUNCTION refuse();
            """);
        await bus.SendAsync(new Open(Name));
        await bus.SendAsync(new Add(Name, 1));
        await SendTwiceAsync(new Add(Name, 2, "cannot be\0saved"), new Add(Name, 3));
        await ExpectAsync("1 2");
    }

    [Theory]
    [InlineData("reschedules", "1 1")]
    [InlineData("fails once", "1")]
    public async Task A_message_that_is_put_off_comes_back(string plan, string orders)
    {
        await (await BusAsync()).SendAsync(new Write(Name, 1, plan));
        await ExpectAsync(orders);
        await SendTwiceAsync(new Write(Name, 1, plan));
        await ExpectAsync(orders);
    }

    [Fact]
    public async Task A_scheduled_message_is_claimed_when_it_arrives()
    {
        await (await BusAsync()).ScheduleAsync(new Write(Name, 1), Moment);
        await ExpectAsync("1");
        await SendTwiceAsync(new Write(Name, 1));
        await ExpectAsync("1");
    }

    [Fact]
    public async Task A_request_is_answered_through_a_temporary_queue()
    {
        var reply = await (await BusAsync()).EndpointFor(service.InputQueue)
            .InvokeAsync<Reply>(new Ask(Name), timeout: TimeSpan.FromMinutes(3));
        Assert.Equal(service.TemporaryQueue, reply.Queue);
        await SendTwiceAsync(new Ask(Name));
        await ExpectAsync("1");
    }

    [Fact]
    public async Task A_response_with_a_handler_goes_to_the_queue_for_replies()
    {
        await SendTwiceAsync(new Write(Name, 1, "responds"));
        await ExpectAsync("1 2");
    }

    [Fact]
    public async Task A_fault_is_a_message_of_its_own()
    {
        await (await BusAsync()).SendAsync(new Write(Name, 1, "fails"));
        await ExpectAsync("-1");
    }

    [Fact]
    public async Task A_method_that_stops_the_message_commits_nothing()
    {
        await SendTwiceAsync(new Write(Name, 1, "stops"));
        await ExpectAsync("");
    }

    [Fact]
    public async Task A_local_queue_saves_the_work_of_every_message()
    {
        var queue = (await BusAsync()).EndpointFor(new Uri("local://default"));
        await queue.SendAsync(new Write(Name, 1));
        await queue.SendAsync(new Write(Name, 1));
        await ExpectAsync("1 1");
    }

    [Fact]
    public async Task A_batch_whose_handler_is_named_has_every_copy()
    {
        await SendTwiceAsync(new Item(Name));
        await ExpectAsync("2");
    }

    [Fact]
    public async Task Separated_handlers_that_are_named_get_every_copy()
    {
        await SendTwiceAsync(new Announce(Name));
        await ExpectAsync("1 1 2 2");
    }

    [Fact]
    public async Task A_handler_without_middleware_may_have_a_temporary_queue()
    {
        await SendTwiceAsync(new Notice(Name));
        await ExpectAsync("1 1");
    }
}

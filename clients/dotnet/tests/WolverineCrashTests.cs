// What a process that dies just after a handler's commit leaves to the next one.
using System.Data.Common;
using IdemInbox;
using Microsoft.EntityFrameworkCore;
using Microsoft.EntityFrameworkCore.Diagnostics;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Hosting;
using Wolverine;
using Wolverine.Configuration;
using Wolverine.EntityFrameworkCore;
using Wolverine.ErrorHandling;
using Wolverine.Persistence;
using Wolverine.Postgresql;
using Wolverine.RabbitMQ;
using Wolverine.RDBMS;
using Wolverine.Runtime;
using static Packages.WolverineTests;

namespace Packages;

public class WolverineCrashTests(PortableEdition edition) : EditionTests(edition)
{
    public record Chore(string Consumer, int Order, string Plan = "");

    public record Begin(string Id);

    public record Lapse(string Id) : TimeoutMessage(Moment);

    public record Request(string Consumer);

    public record Answer(string Consumer);

    public record Question;

    public record Response;

    public class Offer : Saga
    {
        public string Id { get; set; } = "";

        public static (Offer, Lapse) Start(Begin begin) => (new() { Id = begin.Id }, new(begin.Id));

        public void Handle(Lapse _, Shop shop) => shop.Add(new Row { Consumer = Id, OrderId = 2 });
    }

    public static class Chores
    {
        public static async Task Handle(Chore chore, Shop shop, IMessageContext context, Failures failures)
        {
            shop.Add(new Row { Consumer = chore.Consumer, OrderId = chore.Order });
            if (chore.Plan == "sends inline")
                await context.PublishAsync(new Confirmation(chore.Consumer));
            if (chore.Plan == "reschedules" && failures.IsFirst(chore.Plan))
                await context.ReScheduleCurrentAsync(DateTimeOffset.UtcNow + Moment);
        }
    }

    public static class Requests
    {
        public static ValueTask Handle(Request request, IMessageContext context) => context.RespondToSenderAsync(new Answer(request.Consumer));

        public static void Handle(Answer answer, Shop shop) => shop.Add(new Row { Consumer = answer.Consumer, OrderId = 1 });

        public static Response Handle(Question _) => new();
    }

    static readonly TimeSpan Moment = TimeSpan.FromMilliseconds(100);

    readonly string store = $"store_{Guid.NewGuid():N}";
    readonly FailsAfterCommit failure = new();
    readonly Failures failures = new();

    [Theory]
    [InlineData(null)]
    [InlineData(TransactionMiddlewareMode.Lightweight)]
    [InlineData(TransactionMiddlewareMode.Eager)]
    public async Task A_local_queues_work_is_repeated_only_for_a_message_that_would_be_lost(TransactionMiddlewareMode? mode)
    {
        await using var output = await TestQueue.CreateAsync();
        void Configure(WolverineOptions options)
        {
            options.Discovery.IncludeType(typeof(Chores));
            if (mode == null)
            {
                options.Discovery.IncludeType<Offer>();
                options.AddSagaType<Offer>("offer");
            }
            options.PublishMessage<Confirmation>().ToRabbitQueue(output.Name).SendInline();
        }

        using (var host = await StartAsync(Configure, mode))
        {
            // Like a process that has died, Wolverine marks no message as handled on the store's own connections.
            await Server.AskAsync($"""
                CREATE FUNCTION {store}.skip() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
                CREATE TRIGGER dead BEFORE UPDATE ON {store}.wolverine_incoming_envelopes FOR EACH ROW
                    WHEN (NEW.status = 'Handled' AND current_setting('application_name') = 'store') EXECUTE FUNCTION {store}.skip();
                """);
            await BusOf(host).SendAsync(new Chore(Name, 1));
            await BusOf(host).SendAsync<object>(mode == null ? new Begin(Name) : new Chore(Name, 2));
            await BusOf(host).SendAsync(new Chore(Name, 3, "sends inline"));
            await BusOf(host).SendAsync(new Chore(Name, 4, "reschedules"));
            await Wait.UntilAsync(async () => await Orders() == "1 2 3 4 4");
            await host.StopAsync();
        }
        await Server.AskAsync($"DROP FUNCTION {store}.skip CASCADE");

        using var next = await StartAsync(Configure, mode);
        await Wait.UntilAsync(async () => await Server.AskAsync(
            $"SELECT bool_and(status = 'Handled') FROM {store}.wolverine_incoming_envelopes") is true);
        await next.StopAsync();
        // In its eager mode, Wolverine marks every message itself.
        Assert.Equal(mode == TransactionMiddlewareMode.Eager ? "1 2 3 4 4" : "1 2 3 3 4 4", await Orders());
    }

    [Fact]
    public async Task A_local_queues_work_is_not_repeated_by_the_retry_of_a_commit_that_has_succeeded()
    {
        using var host = await StartAsync(options => options.LocalQueueFor<Chore>().Sequential(), handlers: typeof(Chores));
        failure.IsArmed = true;
        await BusOf(host).SendAsync(new Chore(Name, 1));
        await BusOf(host).SendAsync(new Chore(Name, 2));
        await Wait.UntilAsync(async () => (await Orders()).EndsWith('2'));
        await host.StopAsync();
        Assert.Equal(("1 2", false), (await Orders(), failure.IsArmed));
    }

    [Theory]
    [InlineData(false)]
    [InlineData(true)]
    public async Task A_reply_is_stored_with_the_claim(bool isOwnQueue)
    {
        await using var input = await TestQueue.CreateAsync();
        await using var replies = await TestQueue.CreateAsync();
        void Configure(WolverineOptions options)
        {
            options.ListenToRabbitQueue(input.Name);
            options.Publish(rule => rule.Message<Request>().ToRabbitQueue(input.Name).SendInline()
                .CustomizeOutgoingMessagesOfType<Request>(envelope => envelope.ReplyUri = new($"rabbitmq://queue/{replies.Name}")));
            if (!isOwnQueue)
                return;
            options.UseRabbitMq(TestQueue.Broker.Uri).DisableSystemRequestReplyQueueDeclaration();
            options.ListenToRabbitQueue(replies.Name).UseDurableInbox().UseForReplies();
        }

        using (var host = await StartAsync(Configure, handlers: typeof(Requests)))
        {
            await BusOf(host).EndpointFor(new Uri($"rabbitmq://queue/{input.Name}"))
                .InvokeAsync<Response>(new Question(), timeout: TimeSpan.FromMinutes(3));
            await Wait.UntilAsync(async () => await Unsent() == 0);
            failure.IsArmed = true;
            await BusOf(host).SendAsync(new Request(Name));
            await Wait.UntilAsync(() => Task.FromResult(!failure.IsArmed));
            await host.StopAsync();
        }
        Assert.Equal(1, await Unsent());

        // Wolverine's recovery may send it twice, under one id.
        using var next = await StartAsync(Configure, handlers: typeof(Requests));
        await Wait.UntilAsync(async () => await Unsent() == 0 && (isOwnQueue ? await Orders() == "1" : (await replies.CountAsync()).Item1 > 0));
        await next.StopAsync();
    }

    [Fact]
    public async Task The_temporary_queue_of_another_process_does_not_become_durable()
    {
        using var host = await StartAsync(_ => { });
        var runtime = host.Services.GetRequiredService<IWolverineRuntime>();
        var queue = runtime.Options.Transports.GetOrCreateEndpoint(new($"rabbitmq://queue/wolverine.response.{Guid.NewGuid()}"));
        queue.Compile(runtime);
        await host.StopAsync();
        Assert.Equal(EndpointMode.Inline, queue.Mode);
    }

    static MessageBus BusOf(IHost host) => new(host.Services.GetRequiredService<IWolverineRuntime>());

    async Task<long> Unsent() => (long)(await Server.AskAsync($"SELECT count(*) FROM {store}.wolverine_outgoing_envelopes"))!;

    async Task<IHost> StartAsync(Action<WolverineOptions> configure, TransactionMiddlewareMode? mode = null, Type? handlers = null)
    {
        var builder = Host.CreateEmptyApplicationBuilder(null);
        builder.Services.AddSingleton(failures).AddIdemInbox(options => options.Schema = Edition.Schema);
        builder.UseWolverine(options =>
        {
            options.Discovery.DisableConventionalDiscovery();
            if (handlers != null)
                options.Discovery.IncludeType(handlers);
            options.Durability.Mode = DurabilityMode.Solo;
            options.Durability.ScheduledJobFirstExecution = options.Durability.ScheduledJobPollingTime = Moment;
            options.PersistMessagesWithPostgresql($"{Server.Name};Application Name=store", store);
            options.UseRabbitMq(TestQueue.Broker.Uri);
            options.UseIdemInbox<Shop>();
            options.OnException<FormatException>().RetryOnce();
            if (mode == null)
                options.Services.AddDbContext<Shop>(shop => shop.UseNpgsql(Server.Name).AddInterceptors(failure));
            else
            {
                options.Services.AddDbContextWithWolverineIntegration<Shop>(shop => shop.UseNpgsql(Server.Name), store);
                options.UseEntityFrameworkCoreTransactions(mode.Value);
                options.Policies.AutoApplyTransactions();
            }
            configure(options);
        });
        var host = builder.Build();
        await host.StartAsync();
        return host;
    }

    sealed class FailsAfterCommit : DbTransactionInterceptor
    {
        public volatile bool IsArmed;

        public override Task TransactionCommittedAsync(
            DbTransaction transaction, TransactionEndEventData eventData, CancellationToken cancellationToken = default) =>
            Interlocked.Exchange(ref IsArmed, false) ? throw new FormatException() : Task.CompletedTask;
    }
}

// Activities of MassTransit's routing slips.
using System.Collections.Concurrent;
using System.Data;
using System.Text.Json.Nodes;
using Bookstore;
using IdemInbox;
using MassTransit;
using MassTransit.Courier.Contracts;
using Microsoft.EntityFrameworkCore;
using Microsoft.Extensions.DependencyInjection;

namespace Packages;

public class RoutingSlipsOnExtension(ExtensionEdition edition) : RoutingSlipTests(edition);

public abstract class RoutingSlipTests(Edition edition) : EditionTests(edition), IReceiveObserver
{
    public record Item(int Order, string Plan);

    public record Reserved;

    public class Reserves(BookstoreContext database, IPublishEndpoint events, RoutingSlipTests test) : IActivity<Item, Item>
    {
        public async Task<ExecutionResult> Execute(ExecuteContext<Item> context)
        {
            var (order, plan) = context.Arguments;
            if (plan == "claims")
            {
                test.runs.AddOrUpdate(order, 1, (_, count) => count + 1);
                await database.ProcessAsync(new(context.TrackingNumber, test.Name), () => Add(order));
                return context.Completed();
            }
            if (plan.StartsWith("conflicts", StringComparison.Ordinal))
            {
                test.runs.AddOrUpdate(order, 1, (_, count) => count + 1);
                await ConflictAsync(order, plan, context.GetRetryAttempt());
                return context.Completed();
            }
            if (plan.StartsWith("begins", StringComparison.Ordinal))
            {
                await database.Database.CreateExecutionStrategy().ExecuteAsync(() => ChargeAndCommitAsync(order, plan));
                return context.Completed(context.Arguments);
            }
            await Add(order, plan == "cannot commit" ? "Emma" : "Dune");
            await database.SaveChangesAsync();
            await events.Publish(new Reserved());
            var run = test.runs.AddOrUpdate(order, 1, (_, count) => count + 1);
            if (plan == "loses the connection" && run == 1)
                await database.Database.ExecuteSqlRawAsync("SELECT pg_terminate_backend(pg_backend_pid())");
            return plan == $"fails {run}" || (plan == "fails 2" && run == 1) ? throw new FormatException() : context.Completed(context.Arguments);
        }

        public async Task<CompensationResult> Compensate(CompensateContext<Item> context)
        {
            await Add(-context.Log.Order);
            return context.Compensated();
        }

        // Counting the run stands for a call to a payment service.
        async Task ChargeAndCommitAsync(int order, string plan)
        {
            var run = test.runs.AddOrUpdate(order, 1, (_, count) => count + 1);
            if (plan == "begins after a write")
                await database.Database.ExecuteSqlRawAsync(Edition.Insert(test.Name, 10 * order));
            try
            {
                await using var transaction = plan switch
                {
                    "begins synchronously" => database.Database.BeginTransaction(),
                    "begins serializable" => await database.Database.BeginTransactionAsync(IsolationLevel.Serializable),
                    _ => await database.Database.BeginTransactionAsync(),
                };
                await Add(order);
                await database.SaveChangesAsync();
                if (plan == "begins and always fails" || (plan == "begins and fails once" && run == 1))
                    throw new FormatException();
                await transaction.CommitAsync();
            }
            catch (InvalidOperationException error) when (plan == "begins and wraps errors")
            {
                throw new IOException("The payment failed.", error);
            }
            await events.Publish(new Reserved());
        }

        // The first two transactions have a serialization failure.
        async Task ConflictAsync(int order, string plan, int retry)
        {
            var (facade, failures) = (database.Database, plan == "conflicts for ever" ? 1000 : 2);
            void Write() => facade.ExecuteSqlRaw(failures-- > 0
                ? "DO $$ BEGIN RAISE serialization_failure; END $$" : Edition.Insert(test.Name, order));
            Task CommitAsync(Action work) => facade.CreateExecutionStrategy().ExecuteAsync(async () =>
            {
                await using var transaction =
                    await facade.BeginTransactionAsync(IsolationLevel.Serializable);
                work();
                await transaction.CommitAsync();
            });

            if (plan is "conflicts in its second transaction" or "conflicts in its second try")
                await CommitAsync(() => { });
            if (plan == "conflicts in its second try" && retry == 0)
                throw new FormatException();
            if (plan == "conflicts synchronously")
                facade.CreateExecutionStrategy().ExecuteInTransaction(Write, () => false);
            else if (plan == "conflicts in its own claim")
                await database.ProcessAsync(new(order, test.Name), async () => Write());
            else if (plan == "conflicts in a nested strategy")
                await CommitAsync(() => facade.CreateExecutionStrategy().Execute(Write));
            else
                await CommitAsync(Write);
        }

        async Task Add(int order, string title = "Dune") =>
            await database.AddAsync(new Reservation { Consumer = test.Name, OrderId = order, Title = title });
    }

    public class Passes : IExecuteActivity<Reserved>
    {
        public async Task<ExecutionResult> Execute(ExecuteContext<Reserved> context) => context.Completed();
    }

    readonly ConcurrentDictionary<int, int> runs = [];
    readonly ConcurrentQueue<string> heard = [];
    int firstSteps, copies = 2;
    bool hasSavepoints = true, hasRetries;
    CommitHooks? hooks;

    // The slip has order 1, another activity, and order 2 with the plan. It is delivered twice, and tries twice.
    [Theory]
    [InlineData("", false, "1 2", "reserved reserved completed")]
    [InlineData("fails 1", false, "1 2", "reserved reserved completed")]
    [InlineData("fails 2", false, "-1 1", "reserved faulted")]
    [InlineData("fails 2", true, "1 2", "reserved reserved completed")]
    [InlineData("cannot commit", false, "-1 1", "reserved faulted")]
    [InlineData("loses the connection", false, "1 2", "reserved reserved completed")]
    public async Task Each_step_takes_effect_once(string plan, bool redelivers, string orders, string events)
    {
        await PlayAsync(redelivers, new(1, ""), new(2, plan));
        Assert.Equal((orders, events), (await Orders(), string.Join(' ', heard)));
    }

    // The second step finds that the activity is known to run without the inbox.
    [Theory]
    [InlineData("begins", false, "1 2", 2)]
    [InlineData("begins synchronously", false, "1 2", 2)]
    [InlineData("begins and wraps errors", false, "1 2", 2)]
    [InlineData("begins after a write", false, "1 2 10 20", 2)]
    [InlineData("begins and fails once", false, "1 2", 4)]
    [InlineData("begins serializable", false, "1 2", 2)]
    [InlineData("begins serializable", true, "1 2", 2)]
    public async Task An_activity_with_its_own_transaction_runs_once_per_try(
        string plan, bool savepoints, string orders, int charges)
    {
        (hasSavepoints, copies) = (savepoints, 1);
        await PlayAsync(false, new(1, plan), new(2, plan));
        Assert.Equal((orders, charges, "reserved reserved completed"),
            (await Orders(), runs.Values.Sum(), string.Join(' ', heard)));
        Assert.Equal(0L, await Server.AskAsync(
            $"SELECT count(*) FROM {Edition.Quoted}.idem_inbox WHERE consumer = '{Name}.Reserves_execute'"));
    }

    // The package commits order 10 before the activity's own transaction begins.
    [Fact]
    public async Task A_swallowed_error_in_the_commit_of_earlier_writes_fails_the_try()
    {
        (hasSavepoints, copies, hooks) = (false, 1, new(seesCommits: true) { Next = CommitHooks.OfCommit });
        await PlayAsync(false, new Item(1, "begins after a write"));
        Assert.Equal(("1 10", 2, null), (await Orders(), runs[1], hooks.Next));
    }

    [Fact]
    public async Task A_failure_in_its_own_transaction_is_compensated()
    {
        (hasSavepoints, copies) = (false, 1);
        await PlayAsync(false, new(1, ""), new(2, "begins and always fails"));
        Assert.Equal(("-1 1", "reserved faulted"), (await Orders(), string.Join(' ', heard)));
    }

    [Theory]
    [InlineData("begins", true)]
    [InlineData("", false)]
    public async Task A_step_stays_claimed_if_it_needs_no_real_transaction(string plan, bool savepoints)
    {
        hasSavepoints = savepoints;
        await PlayAsync(false, new Item(1, plan));
        Assert.Equal(("1", 1), (await Orders(), runs[1]));
    }

    [Theory]
    [InlineData(true)]
    [InlineData(false)]
    public async Task An_activity_may_make_its_own_claim(bool savepoints)
    {
        hasSavepoints = savepoints;
        await PlayAsync(false, new Item(1, "claims"));
        Assert.Equal(("1", copies), (await Orders(), runs[1]));
    }

    [Theory]
    [InlineData("conflicts", false, "1", 1)]
    [InlineData("conflicts", true, "1", 1)]
    [InlineData("conflicts synchronously", false, "1", 1)]
    [InlineData("conflicts in its own claim", false, "1", 1)]
    [InlineData("conflicts in a nested strategy", false, "1", 1)]
    [InlineData("conflicts in its second transaction", false, "1", 1)]
    [InlineData("conflicts in its second try", false, "1", 2)]
    [InlineData("conflicts for ever", false, "", 2)]
    public async Task An_activity_with_its_own_transaction_keeps_its_execution_strategy(
        string plan, bool savepoints, string orders, int charges)
    {
        (hasSavepoints, hasRetries, copies) = (savepoints, true, 1);
        await PlayAsync(false, new Item(1, plan));
        Assert.Equal((orders, charges, orders == "" ? "faulted" : "completed"),
            (await Orders(), runs[1], string.Join(' ', heard)));
    }

    async Task PlayAsync(bool redelivers, params Item[] steps)
    {
        var collection = Server.AddTo(new ServiceCollection());
        if (!hasSavepoints)
            collection.AddScoped(provider =>
            {
                var options = new DbContextOptionsBuilder().UseApplicationServiceProvider(provider)
                    .UseNpgsql(Server.Name, hasRetries ? npgsql => npgsql.EnableRetryOnFailure(2, TimeSpan.Zero, null) : null);
                hooks?.AddTo(options);
                return new BookstoreContext(options.Options);
            });
        await using var services = collection.AddSingleton(this)
            .AddIdemInbox(options => options.ConsumerPrefix = Name + ".").AddMassTransit(bus =>
            {
                bus.AddActivity<Reserves, Item, Item>();
                bus.AddExecuteActivity<Passes, Reserved>();
                bus.UsingInMemory((context, memory) =>
                {
                    if (redelivers)
                        memory.UseDelayedRedelivery(policy => policy.Intervals(1));
                    memory.UseMessageRetry(retry => retry.Immediate(1));
                    memory.UseIdemInbox<BookstoreContext>(context);
                    memory.ConfigureEndpoints(context);
                    memory.ReceiveEndpoint("listener", endpoint =>
                    {
                        endpoint.ConcurrentMessageLimit = 1;
                        endpoint.Handler<Reserved>(async _ => heard.Enqueue("reserved"));
                        endpoint.Handler<RoutingSlipCompleted>(async _ => heard.Enqueue("completed"));
                        endpoint.Handler<RoutingSlipFaulted>(async _ => heard.Enqueue("faulted"));
                    });
                });
            }).BuildServiceProvider();
        var control = services.GetRequiredService<IBusControl>();
        control.ConnectReceiveObserver(this);
        await control.StartAsync();
        var builder = new RoutingSlipBuilder(Guid.NewGuid());
        foreach (var step in steps)
        {
            builder.AddActivity("reserve", new("queue:Reserves_execute"), step);
            builder.AddActivity("pass", new("queue:Passes_execute"));
        }
        var (slip, id) = (builder.Build(), Guid.NewGuid());
        var first = await control.GetSendEndpoint(slip.Itinerary[0].Address);
        for (var copy = 1; copy <= copies; copy++)
        {
            await first.Send(slip, message => message.MessageId = id);
            await Wait.UntilAsync(async () => firstSteps >= copy && heard.Any(name => name != "reserved"));
        }
        await control.StopAsync();
    }

    public async Task PostReceive(ReceiveContext context)
    {
        if (JsonNode.Parse(context.Body.GetString())!["message"]!["activityLogs"] is JsonArray { Count: 0 })
            Interlocked.Increment(ref firstSteps);
    }

    public Task PreReceive(ReceiveContext context) => Task.CompletedTask;

    public Task ReceiveFault(ReceiveContext context, Exception exception) => Task.CompletedTask;

    public Task PostConsume<T>(ConsumeContext<T> context, TimeSpan duration, string consumerType) where T : class => Task.CompletedTask;

    public Task ConsumeFault<T>(ConsumeContext<T> context, TimeSpan duration, string consumerType, Exception exception)
        where T : class => Task.CompletedTask;
}

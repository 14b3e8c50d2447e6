using System.Collections.Concurrent;
using MassTransit;
using MassTransit.Courier.Contracts;
using Microsoft.EntityFrameworkCore;
using Microsoft.EntityFrameworkCore.Storage;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Hosting;

namespace Programs;

// The execution strategy that a MassTransit activity gets from its context.
public sealed class RoutingSlipTests : ContextProgramBase
{
    readonly ConcurrentQueue<string> heard = [];
    Action<Shop> step = _ => { };

    IHost BuildBus() => BuildHost(services => services.AddSingleton(this)
        .AddIdemInbox(options => options.ConsumerPrefix = Name)
        .AddDbContext<Shop>(options => options.UseNpgsql(ShopConnectionString,
            npgsql => npgsql.ExecutionStrategy(dependencies => new OwnStrategy(dependencies))))
        .AddMassTransit(bus =>
        {
            bus.DisableUsageTelemetry();
            bus.AddExecuteActivity<Seller, Ordered>();
            bus.UsingInMemory((context, memory) =>
            {
                memory.UseIdemInboxAndOutbox<Shop>(context);
                memory.ConfigureEndpoints(context);
                memory.ReceiveEndpoint("listener", endpoint =>
                {
                    endpoint.Handler<RoutingSlipCompleted>(async _ => heard.Enqueue("completed"));
                    endpoint.Handler<RoutingSlipFaulted>(
                        async each => heard.Enqueue(each.Message.ActivityExceptions[0].ExceptionInfo.Message));
                });
            });
        }));

    // Returns "completed", or the message of the activity's exception.
    async Task<string> RunSlipAsync(Action<Shop> activity)
    {
        step = activity;
        using var host = BuildBus();
        var bus = host.Services.GetRequiredService<IBusControl>();
        await bus.StartAsync(TimeToWait);
        var slip = new RoutingSlipBuilder(Guid.NewGuid());
        slip.AddActivity("sell", new("queue:Seller_execute"));
        await bus.Execute(slip.Build());
        await UntilAsync(() => !heard.IsEmpty);
        await bus.StopAsync();
        return Assert.Single(heard);
    }

    [Fact]
    public async Task A_strategy_does_not_retry_under_the_claim()
    {
        var runs = 0;
        var result = await RunSlipAsync(shop => shop.Database.CreateExecutionStrategy().Execute(() =>
        {
            runs++;
            shop.SellDirectly();
            throw new TimeoutException("slow");
        }));
        Assert.Equal(("slow", 1, 0), (result, runs, await SoldAsync()));
    }

    [Fact]
    public async Task A_permanent_error_in_its_own_transaction_faults_the_activity_at_once()
    {
        var runs = 0;
        var result = await RunSlipAsync(shop => shop.Database.CreateExecutionStrategy().Execute(() =>
        {
            runs++;
            using var transaction = shop.Database.BeginTransaction();
            shop.SellDirectly();
            throw new FormatException("declined");
        }));
        Assert.Equal(("declined", 1, 0), (result, runs, await SoldAsync()));
    }

    public sealed record Ordered;

    public sealed class Seller(Shop shop, RoutingSlipTests test) : IExecuteActivity<Ordered>
    {
        public async Task<ExecutionResult> Execute(ExecuteContext<Ordered> context)
        {
            test.step(shop);
            return context.Completed();
        }
    }

    sealed class OwnStrategy(ExecutionStrategyDependencies dependencies)
        : ExecutionStrategy(dependencies, maxRetryCount: 2, TimeSpan.Zero)
    {
        protected override bool ShouldRetryOn(Exception exception) => exception is TimeoutException;
    }
}

// Wolverine without a message store, which keeps scheduled messages in memory.
using IdemInbox;
using Microsoft.EntityFrameworkCore;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Hosting;
using Wolverine;
using Wolverine.RabbitMQ;
using Row = Packages.WolverineTests.Row;
using Shop = Packages.WolverineTests.Shop;

namespace Packages;

public class WolverineWithoutStoreTests(PortableEdition edition) : EditionTests(edition)
{
    public record Sold(string Consumer, int Postponements);

    public sealed class Runs
    {
        int count;

        public int Next() => Interlocked.Increment(ref count);
    }

    public static class Biller
    {
        public static async Task Handle(Sold sold, Shop shop, IMessageContext context, Runs runs)
        {
            var run = runs.Next();
            shop.Add(new Row { Consumer = sold.Consumer, OrderId = run });
            if (run <= sold.Postponements)
                await context.ReScheduleCurrentAsync(DateTimeOffset.UtcNow.AddMilliseconds(100));
        }
    }

    [Fact]
    public async Task A_rescheduled_message_is_handled_when_it_returns_and_is_then_a_duplicate()
    {
        await using var queue = await TestQueue.CreateAsync();
        var builder = Host.CreateEmptyApplicationBuilder(null);
        builder.Services.AddSingleton(new Runs()).AddDbContext<Shop>(shop => shop.UseNpgsql(Server.Name))
            .AddIdemInbox(options => options.Schema = Edition.Schema);
        builder.UseWolverine(options =>
        {
            options.Discovery.DisableConventionalDiscovery().IncludeType(typeof(Biller));
            options.UseRabbitMq(TestQueue.Broker.Uri);
            options.UseIdemInbox<Shop>();
            options.ListenToRabbitQueue(queue.Name).DefaultIncomingMessage<Sold>();
        });
        using var host = builder.Build();
        await host.StartAsync();
        var (id, body) = ($"{Guid.NewGuid()}", $$"""{"Consumer": "{{Name}}", "Postponements": 2}""");
        await queue.PublishAsync(id, body);
        await Wait.UntilAsync(async () => await Orders() == "1 2 3");

        // The listener takes one message at a time, so another one marks the end.
        await queue.PublishAsync(id, body);
        await queue.PublishAsync($"{Guid.NewGuid()}", $$"""{"Consumer": "{{Name}} end"}""");
        await Wait.UntilAsync(async () => await Server.OrdersAsync(Name + " end") != "");
        Assert.Equal("1 2 3", await Orders());
        await host.StopAsync();
    }
}

// The handlers that Wolverine would run on local queues without a claim, and the version that does so to all.
using System.Reflection;
using System.Reflection.Metadata;
using System.Reflection.Metadata.Ecma335;
using System.Reflection.PortableExecutable;
using System.Runtime.Loader;
using IdemInbox;
using Microsoft.EntityFrameworkCore;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Hosting;
using Wolverine;
using Wolverine.RabbitMQ;
using Wolverine.Runtime;
using Wolverine.Transports;
using Row = Packages.WolverineTests.Row;
using Shop = Packages.WolverineTests.Shop;

namespace Packages;

public class WolverineUnclaimedTests(PortableEdition edition) : EditionTests(edition)
{
    public record Sold(string Consumer);

    public static class Biller
    {
        public static void Handle(Sold sold, Shop shop) => shop.Add(new Row { Consumer = sold.Consumer, OrderId = 1 });
    }

    public static class Shipper
    {
        public static void Handle(Sold sold, Shop shop) => shop.Add(new Row { Consumer = sold.Consumer, OrderId = 2 });
    }

    public static class Counter
    {
        public static void Handle(Sold[] sales, Shop shop) => shop.Add(new Row { Consumer = sales[0].Consumer, OrderId = 3 });
    }

    IHost Build(Action<WolverineOptions> configure, params Type[] unclaimed)
    {
        var builder = Host.CreateEmptyApplicationBuilder(null);
        builder.Services.AddDbContext<Shop>(shop => shop.UseNpgsql(Server.Name)).AddIdemInbox(options => options.Schema = Edition.Schema);
        builder.UseWolverine(options =>
        {
            options.Discovery.DisableConventionalDiscovery();
            options.UseRabbitMq(TestQueue.Broker.Uri);
            options.UseIdemInbox<Shop>(unclaimed);
            configure(options);
        });
        return builder.Build();
    }

    static void Separate(WolverineOptions options)
    {
        options.Discovery.IncludeType(typeof(Biller)).IncludeType(typeof(Shipper));
        options.MultipleHandlerBehavior = MultipleHandlerBehavior.Separated;
    }

    static void Arrange(WolverineOptions options, string setup)
    {
        if (setup == "separated")
            Separate(options);
        if (setup.StartsWith("batched", StringComparison.Ordinal))
        {
            options.Discovery.IncludeType(typeof(Counter));
            options.BatchMessagesOf<Sold>();
        }
        if (setup == "batched and single")
        {
            options.Discovery.IncludeType(typeof(Biller));
            options.MultipleHandlerBehavior = MultipleHandlerBehavior.Separated;
        }
        if (setup == "partitioned")
        {
            options.Discovery.IncludeType(typeof(Biller));
            options.MessagePartitioning.ByMessage<Sold>(sold => sold.Consumer)
                .PublishToPartitionedLocalMessaging("sales", 2, topology => topology.Message<Sold>());
        }
    }

    async Task SellTwiceAsync(TestQueue queue)
    {
        var id = $"{Guid.NewGuid()}";
        await queue.PublishAsync(id, $$"""{"Consumer": "{{Name}}"}""");
        await queue.PublishAsync(id, $$"""{"Consumer": "{{Name}}"}""");
    }

    [Theory]
    [InlineData("separated", "1 1 2 2", typeof(Biller), typeof(Shipper))]
    [InlineData("batched", null, typeof(Counter))]
    [InlineData("batched and single", null, typeof(Biller), typeof(Counter))]
    [InlineData("partitioned", "1 1", typeof(Biller))]
    public async Task The_start_fails_until_each_handler_is_named(string setup, string? orders, params Type[] handlers)
    {
        await using var queue = await TestQueue.CreateAsync();
        void Configure(WolverineOptions options)
        {
            options.ListenToRabbitQueue(queue.Name).DefaultIncomingMessage<Sold>();
            Arrange(options, setup);
        }

        for (var named = 0; named < handlers.Length; named++)
        {
            using var refused = Build(Configure, handlers[..named]);
            var error = await Assert.ThrowsAsync<InvalidOperationException>(() => refused.StartAsync());
            Assert.Contains($"message: {string.Join(", ", handlers[named..].Select(handler => handler.Name))}. ", error.Message);
        }
        using var host = Build(Configure, handlers);
        await host.StartAsync();
        if (orders != null)     // how often a batch runs depends on the time between the copies
        {
            await SellTwiceAsync(queue);
            await Wait.UntilAsync(async () => await Orders() == orders);
        }
        await host.StopAsync();
    }

    [Fact]
    public async Task The_start_fails_also_if_the_listener_was_configured_before_it()
    {
        await using var queue = await TestQueue.CreateAsync();
        using var host = Build(options =>
        {
            options.ListenToRabbitQueue(queue.Name);
            Separate(options);
        });
        var runtime = host.Services.GetRequiredService<IWolverineRuntime>();
        foreach (var transport in runtime.Options.Transports.OfType<IBrokerTransport>())
            await transport.InitializeEndpointsAsync(runtime);
        Assert.Contains("Biller, Shipper", (await Record.ExceptionAsync(() => host.StartAsync()))?.Message);
    }

    [Fact]
    public async Task Without_a_listener_no_handler_is_refused()
    {
        using var host = Build(Separate);
        await host.StartAsync();
        await host.Services.GetRequiredService<IMessageBus>().PublishAsync(new Sold(Name));
        await Wait.UntilAsync(async () => await Orders() == "1 2");
        await host.StopAsync();
    }

    [Theory]
    [InlineData("sticky")]
    [InlineData("conventional")]
    public async Task Separated_handlers_with_broker_queues_are_claimed(string routing)
    {
        await using var billing = await TestQueue.CreateAsync();
        await using var shipping = await TestQueue.CreateAsync();
        using var host = Build(options =>
        {
            Separate(options);
            options.Policies.AllListeners(listener => listener.DefaultIncomingMessage<Sold>().ProcessInline());
            if (routing == "conventional")
                options.ConfigureRabbitMq().DisableDeadLetterQueueing().UseConventionalRouting(NamingSource.FromHandlerType, convention =>
                    convention.QueueNameForListener(handler => handler == typeof(Biller) ? billing.Name : shipping.Name));
            else
            {
                options.ListenToRabbitQueue(billing.Name).AddStickyHandler(typeof(Biller));
                options.ListenToRabbitQueue(shipping.Name).AddStickyHandler(typeof(Shipper));
            }
        });
        await host.StartAsync();
        foreach (var queue in new[] { billing, shipping })
        {
            await SellTwiceAsync(queue);
            await queue.PublishAsync($"{Guid.NewGuid()}", $$"""{"Consumer": "{{Name}} end"}""");
        }
        await Wait.UntilAsync(async () => await Server.OrdersAsync(Name + " end") == "1 2");
        Assert.Equal("1 2", await Orders());
        await host.StopAsync();
    }

    // The package is loaded again, beside a copy of Wolverine that differs only in its version.
    [Fact]
    public void Wolverine_7_is_refused()
    {
        var image = File.ReadAllBytes(typeof(WolverineOptions).Assembly.Location);
        using (var reader = new PEReader(new MemoryStream(image)))
        {
            var row = reader.PEHeaders.MetadataStartOffset + reader.GetMetadataReader().GetTableMetadataOffset(TableIndex.Assembly);
            image[row + sizeof(int)] = 7;   // the major version follows the hash algorithm
        }
        var context = new AssemblyLoadContext(null);
        context.LoadFromStream(new MemoryStream(image));
        var use = context.LoadFromAssemblyPath(typeof(WolverineInbox).Assembly.Location).GetType(typeof(WolverineInbox).FullName!)!
            .GetMethod(nameof(WolverineInbox.UseIdemInbox))!.MakeGenericMethod(typeof(Shop));
        var error = Assert.Throws<TargetInvocationException>(() => use.Invoke(null, [null, null]));
        Assert.Contains("does not support Wolverine 7", error.InnerException!.Message);
    }
}

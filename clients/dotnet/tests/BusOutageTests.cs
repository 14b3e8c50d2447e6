// The session ends while a handler of MassTransit or Wolverine runs, and the bus retries the message.
using System.Data.Common;
using IdemInbox;
using MassTransit;
using MassTransit.Testing;
using Microsoft.EntityFrameworkCore;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Hosting;
using Wolverine;
using Wolverine.EntityFrameworkCore;
using Wolverine.ErrorHandling;
using Wolverine.Postgresql;
using Wolverine.RabbitMQ;

namespace Packages;

public class BusOutageTests(PortableEdition edition) : OutageBase(edition)
{
    public record Work(string Day);

    public class Shop(DbContextOptions<Shop> options) : DbContext(options);

    public class Worker(Shop shop, BusOutageTests test) : IConsumer<Work>
    {
        public Task Consume(ConsumeContext<Work> context) => test.WorkAsync(shop.Database.GetDbConnection(), context.Message.Day);
    }

    public static class Handlers
    {
        public static Task Handle(Work work, Shop shop, BusOutageTests test) => test.WorkAsync(shop.Database.GetDbConnection(), work.Day);
    }

    int runs;

    [Theory]
    [InlineData("retries")]
    [InlineData("keepalive")]
    [InlineData("keepalive, write")]
    public async Task With_MassTransit(string day)
    {
        await using var services = AddTo(new ServiceCollection().AddLogging())
            .AddDbContext<Shop>(options => options.UseNpgsql(SettingsFor(day)))
            .AddMassTransitTestHarness(TextWriter.Null, bus =>
            {
                bus.AddConsumer<Worker>();
                bus.UsingInMemory((context, memory) =>
                {
                    memory.UseMessageRetry(retry => retry.Immediate(1));
                    memory.UseIdemInbox<Shop>(context);
                    memory.ReceiveEndpoint("work", endpoint => endpoint.ConfigureConsumer<Worker>(context));
                });
            }).BuildServiceProvider();
        var harness = services.GetRequiredService<ITestHarness>();
        await harness.Start();
        await harness.Bus.Publish(new Work(day));
        await ExpectOneRowAsync();
    }

    [Theory]
    [InlineData("retries", false)]
    [InlineData("keepalive, write", false)]
    [InlineData("keepalive, write", true)]
    public async Task With_Wolverine(string day, bool hasMiddleware)
    {
        await using var input = await TestQueue.CreateAsync();
        var builder = Host.CreateEmptyApplicationBuilder(null);
        AddTo(builder.Services);
        builder.UseWolverine(options =>
        {
            options.Discovery.DisableConventionalDiscovery().IncludeType(typeof(Handlers));
            options.Durability.Mode = DurabilityMode.Solo;
            options.UseRabbitMq(TestQueue.Broker.Uri);
            options.ListenToRabbitQueue(input.Name).ProcessInline().DefaultIncomingMessage<Work>();
            options.UseIdemInbox<Shop>();
            options.OnAnyException().RetryOnce();
            if (hasMiddleware)
            {
                options.PersistMessagesWithPostgresql(Server.Name, "wolverine");
                options.Services.AddDbContextWithWolverineIntegration<Shop>(shop => shop.UseNpgsql(SettingsFor(day)));
                options.UseEntityFrameworkCoreTransactions();
                options.Policies.AutoApplyTransactions();
            }
            else
                options.Services.AddDbContext<Shop>(shop => shop.UseNpgsql(SettingsFor(day)), optionsLifetime: ServiceLifetime.Singleton);
        });
        using var host = builder.Build();
        await host.StartAsync();
        await input.PublishAsync($"{Guid.NewGuid()}", $$"""{"Day": "{{day}}"}""");
        await ExpectOneRowAsync();
        await host.StopAsync();
    }

    IServiceCollection AddTo(IServiceCollection services) => services.AddSingleton(this)
        .AddIdemInbox(options => (options.Schema, options.ConsumerPrefix) = (Edition.Schema, Name));

    // The retry writes order 2, so order 1 is a write without the claim.
    Task WorkAsync(DbConnection connection, string day) =>
        Interlocked.Increment(ref runs) == 1 ? SufferAsync(connection, day) : ExecuteAsync(connection, Edition.Insert(Name, 2));

    async Task ExpectOneRowAsync()
    {
        await Wait.UntilAsync(async () => await Orders() != "");
        Assert.Equal("2", await Orders());
    }
}

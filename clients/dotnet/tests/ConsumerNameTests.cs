// Listeners whose addresses end alike, and the guide's steps for giving them names of their own.
using Bookstore;
using IdemInbox;
using MassTransit;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Hosting;
using Microsoft.Extensions.Logging;
using Microsoft.Extensions.Options;
using Wolverine;
using Wolverine.Postgresql;
using Wolverine.Runtime;

namespace Packages;

public sealed class NamesExtension : GuardedExtension;

public sealed class NamesPortable : GuardedPortable;

public class ConsumerNamesOnExtension(NamesExtension edition) : ConsumerNameTests(edition), IClassFixture<NamesExtension>;

public class ConsumerNamesOnPortable(NamesPortable edition) : ConsumerNameTests(edition), IClassFixture<NamesPortable>;

public class ConsumerNameOptionTests
{
    [Theory]
    [InlineData("billing", "billing")]
    [InlineData("rabbitmq://broker/billing?temporary=true", "billing")]
    [InlineData("sqs://billing", "")]
    public void A_name_that_cannot_work_is_refused(string address, string name)
    {
        using var services = new ServiceCollection()
            .AddIdemInbox(options => options.ConsumerNames[new(address, UriKind.RelativeOrAbsolute)] = name).BuildServiceProvider();
        var error = Assert.Throws<OptionsValidationException>(() => services.GetRequiredService<IOptions<IdemInboxOptions>>().Value);
        Assert.Contains("ConsumerNames", error.Message);
    }
}

public abstract class ConsumerNameTests(Edition edition) : VerdictsBase(edition), ILoggerProvider
{
    // The billing listener reserves the order's number, and the shipping listener its negative.
    public record Ordered(string Test, int Number);

    public class Biller(BookstoreContext database) : IConsumer<Ordered>
    {
        public async Task Consume(ConsumeContext<Ordered> context) => Reserve(database, context.Message.Test, context.Message.Number);
    }

    public class Shipper(BookstoreContext database) : IConsumer<Ordered>
    {
        public async Task Consume(ConsumeContext<Ordered> context) => Reserve(database, context.Message.Test, -context.Message.Number);
    }

    public static class WolverineBiller
    {
        public static void Handle(Ordered order, BookstoreContext database) => Reserve(database, order.Test, order.Number);
    }

    public static class WolverineShipper
    {
        public static void Handle(Ordered order, BookstoreContext database) => Reserve(database, order.Test, -order.Number);
    }

    public static class Counter
    {
        public static void Finally(MassTransitTests.Deliveries deliveries) => deliveries.Count();
    }

    public interface IShippingBus : IBus;

    static readonly string[] Queues = ["billing", "shipping"];

    readonly Dictionary<int, Guid> ids = Enumerable.Range(1, 2).ToDictionary(number => number, _ => Guid.NewGuid());
    readonly MassTransitTests.Deliveries deliveries = new("ordered");

    IEnumerable<string> Errors => Logged.Where(line => line.Level >= LogLevel.Error).Select(line => $"{line.Text} {line.Error}");

    public ILogger CreateLogger(string categoryName) => this;

    public void Dispose() => GC.SuppressFinalize(this);

    [Theory]
    [InlineData("Wolverine", "/")]
    [InlineData("MassTransit", "ordered")]
    public async Task After_the_steps_of_the_guide_both_handlers_run_and_no_old_message_is_repeated(string bus, string derivedName)
    {
        await Ask($"""CREATE ROLE "{Name}"; SELECT idem_grant('{Name}', 'application'), idem_register('{derivedName}')""");
        var refusal = $"{await Record.ExceptionAsync(() => RunAsync(bus, _ => { }))}";
        Assert.Contains("IdemInboxOptions.ConsumerNames", refusal);
        Assert.Equal(derivedName == "/", refusal.Contains("the name \"/\" keeps its records"));

        // The records of a service whose listeners were one consumer.
        Logged.Clear();
        await RunAsync(bus, options => Array.ForEach(Queues, queue => options.ConsumerNames[AddressOf(bus, queue)] = derivedName), 1);
        var first = await Orders();
        Assert.Matches("^-?1$", first);

        // Each test has consumers of its own.
        var steps = GuideTests.Example("rename", "docs/packages/buses.md").Replace("inbox.idem", $"{Edition.Quoted}.idem").Replace("'/'", $"'{derivedName}'")
            .Replace("{billing, shipping}", $"{{{Name}.billing, {Name}.shipping}}");
        await Server.AskAsync($"""BEGIN; SET LOCAL ROLE "{Name}"; {steps} COMMIT""");

        Logged.Clear();
        await RunAsync(bus, options =>
        {
            foreach (var queue in Queues)
                options.ConsumerNames[AddressOf(bus, queue)] = $"{Name}.{queue}";
        }, 1, 2, 2);
        Assert.Equal($"-2 {first} 2", await Orders());
    }

    [Theory]
    [InlineData("ordered", null, 0)]
    [InlineData("both", "both", 1)]
    [InlineData("billing", null, 2)]
    public async Task Listeners_share_a_consumer_only_if_both_are_given_its_name(
        string billing, string? shipping, int handlers)
    {
        await Ask($"SELECT idem_register('{Name}.{billing}'), idem_register('{Name}.ordered')");
        var refusal = await Record.ExceptionAsync(() => RunAsync("MassTransit", options =>
        {
            options.ConsumerPrefix = Name + ".";
            options.ConsumerNames[AddressOf("MassTransit", "billing")] = billing;
            if (shipping != null)
                options.ConsumerNames[AddressOf("MassTransit", "shipping")] = shipping;
        }, 1, 1));
        Assert.Equal((handlers, handlers == 0), ((await Orders()).Count(digit => digit == '1'), $"{refusal}".Contains("would be one consumer")));
    }

    static void Reserve(BookstoreContext database, string test, int order) =>
        database.Add(new Reservation { Consumer = test, OrderId = order, Title = "Dune" });

    static Uri AddressOf(string bus, string queue) =>
        new(bus == "Wolverine" ? $"postgresql://{queue}" : $"loopback://localhost/{queue}/ordered");

    // Starts the service, publishes each order to both listeners, and stops the service.
    async Task RunAsync(string bus, Action<IdemInboxOptions> configure, params int[] orders)
    {
        var builder = Host.CreateEmptyApplicationBuilder(null);
        builder.Logging.AddProvider(this);
        Server.AddTo(builder.Services, retries: false).AddIdemInbox(configure).AddSingleton(deliveries);
        if (bus == "Wolverine")
            builder.UseWolverine(ConfigureWolverine);
        else
            builder.Services.AddMassTransit(billing => ConfigureMassTransit<Biller>(billing, "billing"))
                .AddMassTransit<IShippingBus>(shipping => ConfigureMassTransit<Shipper>(shipping, "shipping"))
                .Configure<MassTransitHostOptions>(options => options.WaitUntilStarted = true);
        using var host = builder.Build();
        await host.StartAsync();
        foreach (var number in orders)
        {
            var ended = deliveries.Ended + Queues.Length;
            await PublishAsync(host.Services, new(Name, number));
            await Wait.UntilAsync(async () => deliveries.Ended == ended || Errors.Any());
            Assert.True(!Errors.Any(), string.Join('\n', Errors));
        }
        await host.StopAsync();
    }

    async Task PublishAsync(IServiceProvider services, Ordered order)
    {
        if (services.GetService<IWolverineRuntime>() is { } runtime)
            await new MessageBus(runtime).PublishAsync(order);
        else
            foreach (var bus in new[] { services.GetRequiredService<IBus>(), services.GetRequiredService<IShippingBus>() })
                await bus.Publish(order, sent => sent.MessageId = ids[order.Number]);
    }

    void ConfigureWolverine(WolverineOptions options)
    {
        options.Discovery.DisableConventionalDiscovery().IncludeType(typeof(WolverineBiller)).IncludeType(typeof(WolverineShipper));
        options.Durability.Mode = DurabilityMode.Solo;
        options.Durability.ScheduledJobPollingTime = TimeSpan.FromMilliseconds(50);
        options.UsePostgresqlPersistenceAndTransport(Server.Name, "wolverine").AutoProvision();
        options.ListenToPostgresqlQueue("billing").BufferedInMemory().AddStickyHandler(typeof(WolverineBiller));
        options.ListenToPostgresqlQueue("shipping").BufferedInMemory().AddStickyHandler(typeof(WolverineShipper));
        foreach (var queue in Queues)
            options.PublishMessage<Ordered>().ToPostgresqlQueue(queue)
                .CustomizeOutgoing(sent => sent.Id = ids[((Ordered)sent.Message!).Number]);
        options.Policies.AddMiddleware(typeof(Counter));
        options.UseIdemInbox<BookstoreContext>();
    }

    // Each bus has a virtual host of its own.
    void ConfigureMassTransit<TConsumer>(IBusRegistrationConfigurator bus, string host) where TConsumer : class, IConsumer
    {
        bus.AddConsumer<TConsumer>();
        bus.UsingInMemory((context, memory) =>
        {
            memory.Host(new Uri($"loopback://localhost/{host}"));
            memory.ConnectReceiveObserver(deliveries);
            memory.UseIdemInboxAndOutbox<BookstoreContext>(context);
            memory.ReceiveEndpoint("ordered", endpoint => endpoint.ConfigureConsumer<TConsumer>(context));
        });
    }
}

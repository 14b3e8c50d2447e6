// A bus's handlers that use another DbContext than the one that is saved with the claim.
using Bookstore;
using IdemInbox;
using MassTransit;
using Microsoft.EntityFrameworkCore;
using Microsoft.EntityFrameworkCore.Storage;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Hosting;
using Microsoft.Extensions.Logging;
using Microsoft.Extensions.Options;
using Wolverine;
using Wolverine.RabbitMQ;

namespace Packages;

public class BusContextTests(PortableEdition edition) : VerdictsBase(edition), ILoggerProvider
{
    public interface IStore;

    public record Job(string Consumer, string Steps);

    public class Shop(DbContextOptions<Shop> options) : BookstoreContext(options), IStore;

    public class Audit(DbContextOptions<Audit> options) : BookstoreContext(options);

    public static class Player
    {
        public static void Handle(Job job, Shop own, IStore store, Audit audit)
        {
            var (second, order) = ((DbContext)store, 0);
            Reservation Row() => new() { Consumer = job.Consumer, OrderId = ++order, Title = "Dune" };
            own.Add(Row());
            foreach (var step in job.Steps.Split(", "))
                _ = step switch
                {
                    "reads" => second.Set<Reservation>().Where(row => row.Consumer == job.Consumer).ToList(),
                    "adds" => second.Add(Row()),
                    "saves" => second.SaveChanges(),
                    "tries to save" => Record.Exception(() => second.SaveChanges()),
                    "inserts" => second.Database.ExecuteSqlRaw(Edition.Insert(job.Consumer, ++order)),
                    "deletes" => second.Set<Reservation>().Where(row => row.Consumer == job.Consumer).ExecuteDelete(),
                    "joins" => Join(second),
                    "joins the audit" => Join(audit),
                    "audits" => audit.Add(Row()),
                    "saves the audit" => audit.SaveChanges(),
                    _ => (object?)null,
                };

            IDbContextTransaction? Join(DbContext other)
            {
                other.Database.SetDbConnection(own.Database.GetDbConnection());
                return other.Database.UseTransaction(own.Database.CurrentTransaction!.GetDbTransaction());
            }
        }
    }

    public class JobConsumer(Shop own, IStore store, Audit audit) : IConsumer<Job>
    {
        public async Task Consume(ConsumeContext<Job> context) => Player.Handle(context.Message, own, store, audit);
    }

    const string Writes = "writes through a second instance of Shop";

    static readonly (string Steps, string Outcome)[] Plays =
    [
        ("reads, saves", "1"), ("joins, adds, saves, inserts", "1 2 3"), ("audits, saves the audit", "1 2"),
        ("adds", "unsaved changes in a second instance of Shop"), ("audits", "unsaved changes in Audit"),
        ("audits, saves the audit, audits", "SetDbConnection() and UseTransaction()"),
        ("joins the audit, audits, saves the audit", "1 2"), ("joins the audit, audits, saves the audit, audits", "unsaved changes in Audit"),
        ("adds, saves", Writes), ("adds, tries to save", Writes), ("inserts", Writes), ("deletes", Writes),
    ];

    public ILogger CreateLogger(string categoryName) =>
        categoryName.StartsWith("Microsoft", StringComparison.Ordinal) ? Microsoft.Extensions.Logging.Abstractions.NullLogger.Instance : this;

    public void Dispose() => GC.SuppressFinalize(this);

    // One host plays them all, because it takes seconds to compile Wolverine's handlers.
    [Theory]
    [InlineData("MassTransit")]
    [InlineData("Wolverine")]
    public async Task Work_that_would_be_lost_or_repeated_fails_the_try(string bus)
    {
        await using var queue = await TestQueue.CreateAsync();
        using var host = Build(bus, queue.Name);
        await host.StartAsync();
        // Wolverine logs a failure twice, and the second line must not be left for the next play.
        bool IsLast(string line) => bus != "Wolverine" || line.Contains("was moved to the error queue");
        async Task<string> PlayAsync(string steps, Func<string, bool> isOutcome)
        {
            var job = new Job($"{Guid.NewGuid()}", steps);
            Logged.Clear();
            await (bus == "Wolverine" ? host.MessageBus().SendAsync(job).AsTask() : host.Services.GetRequiredService<IBus>().Publish(job));
            await Wait.UntilAsync(async () => (await Server.OrdersAsync(job.Consumer)).StartsWith('1')
                || Logged.Any(line => line.Level == LogLevel.Error && IsLast(line.Text) && isOutcome($"{line.Error}")));
            return await Server.OrdersAsync(job.Consumer);
        }

        foreach (var (steps, outcome) in Plays)
        {
            var expected = char.IsDigit(outcome[0]) ? outcome : steps.StartsWith("audits, saves", StringComparison.Ordinal) ? "2" : "";
            var orders = await PlayAsync(steps, error => expected == outcome || error.Contains(outcome));
            Assert.True(orders == expected,
                $"'{steps}' wrote '{orders}', not '{expected}'. {Logged.FirstOrDefault(line => line.Level == LogLevel.Error)}");
        }
        host.Services.GetRequiredService<IOptions<IdemInboxOptions>>().Value.AllowUnsavedChanges = true;
        Assert.Equal("1 2", await PlayAsync("adds, saves, audits", _ => false));
        await host.StopAsync();
    }

    IHost Build(string bus, string queue)
    {
        var builder = Host.CreateEmptyApplicationBuilder(null);
        builder.Services.AddLogging(logging => logging.AddProvider(this)).AddIdemInbox(options => options.Schema = Edition.Schema)
            .AddDbContext<Shop>(options => options.UseNpgsql(Server.Name)).AddScoped<IStore, Shop>()
            .AddDbContext<Audit>(options => options.UseNpgsql(Server.Name), optionsLifetime: ServiceLifetime.Singleton);
        if (bus == "Wolverine")
            builder.UseWolverine(options =>
            {
                options.Discovery.DisableConventionalDiscovery().IncludeType(typeof(Player));
                options.UseRabbitMq(TestQueue.Broker.Uri);
                options.ListenToRabbitQueue(queue);
                options.PublishMessage<Job>().ToRabbitQueue(queue);
                options.UseIdemInbox<Shop>();
            });
        else
            builder.Services.AddMassTransit(registration =>
            {
                registration.AddConsumer<JobConsumer>();
                registration.UsingInMemory((context, memory) =>
                {
                    memory.UseIdemInbox<Shop>(context);
                    memory.ReceiveEndpoint(queue, endpoint => endpoint.ConfigureConsumers(context));
                });
            }).Configure<MassTransitHostOptions>(options => options.WaitUntilStarted = true);
        return builder.Build();
    }
}

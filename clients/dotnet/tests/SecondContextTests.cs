// Handlers that use another DbContext than the one that is saved with the claim.
using Bookstore;
using IdemInbox;
using Microsoft.EntityFrameworkCore;
using Microsoft.EntityFrameworkCore.Storage;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Logging;
using Microsoft.Extensions.Logging.Abstractions;

namespace Packages;

public class SecondContextTests(ExtensionEdition edition) : RunnerBase(edition)
{
    static int constructed;

    readonly ServiceCollection services = [];

    interface IShop;

    public static TheoryData<string> Registrations =>
        ["interface", "transient", "keyed", "own options", "own options, transient"];

    [Theory]
    [MemberData(nameof(Registrations))]
    public async Task Work_that_would_be_dropped_fails_every_try(string registration)
    {
        await RunTwiceAsync(registration, "adds");
        Assert.Equal(("", "retrying retrying"), (await Orders(), await States()));
        Assert.Matches("unsaved changes in a second instance of Shop", (string?)await Errors());
    }

    [Theory]
    [MemberData(nameof(Registrations))]
    [InlineData("its own factory")]
    [InlineData("another scope")]
    [InlineData("singleton")]
    public async Task A_write_that_a_retry_would_repeat_fails_every_try(string registration)
    {
        await RunTwiceAsync(registration, "adds, saves");
        Assert.Equal(("", "retrying retrying"), (await Orders(), await States()));
        Assert.Matches("writes through a second instance of Shop", (string?)await Errors());
    }

    [Theory]
    [InlineData("interface", "changes", "", "retrying retrying", 0)]
    [InlineData("interface", "changes, adds to own", "", "retrying retrying", 0)]
    [InlineData("interface", "inserts directly", "", "retrying retrying", 0)]
    [InlineData("interface", "inserts returning", "", "retrying retrying", 0)]
    [InlineData("interface", "inserts in a block", "", "retrying retrying", 0)]
    [InlineData("interface", "catches a failed insert, adds to own", "", "retrying retrying", 0)]
    [InlineData("interface", "inserts elsewhere, adds, saves", "1 2", "parked parked", 1)]
    [InlineData("interface", "locks, changes", "", "retrying retrying", 0)]
    [InlineData("interface", "joins, inserts directly, adds", "", "retrying retrying", 0)]
    [InlineData("interface", "joins, inserts directly, changes", "1 2", "", 1)]
    [InlineData("interface", "joins, adds, saves, changes", "", "retrying retrying", 0)]
    [InlineData("interface", "joins, inserts directly", "1 2", "", 0)]
    [InlineData("interface", "joins, adds, saves", "1 2", "", 0)]
    [InlineData("interface", "reads, saves, adds to own", "1 2", "", 0)]
    [InlineData("interface", "changes, hands over", "1 2", "", 0)]
    [InlineData("forwarded", "adds", "1 2", "", 0)]
    [InlineData("pooled", "changes", "", "retrying retrying", 0)]
    [InlineData("pooled", "adds, adds to own", "", "retrying retrying", 0)]
    [InlineData("from a factory", "adds", "", "retrying retrying", 0)]
    [InlineData("pooled", "adds, saves, changes", "1 2", "", 1)]
    [InlineData("pooled", "adds, saves, throws", "1 2", "retrying retrying", 1)]
    [InlineData("pooled", "inserts directly, changes", "1 2", "", 2)]
    [InlineData("pooled", "inserts returning, changes", "1 2", "", 2)]
    [InlineData("pooled", "inserts in a block, changes", "1 2", "", 2)]
    [InlineData("pooled", "inserts directly, adds", "1 2", "parked parked", 1)]
    [InlineData("pooled", "joins, adds, saves", "1 2", "", 0)]
    [InlineData("its own factory", "inserts directly", "", "retrying retrying", 0)]
    [InlineData("its own factory", "locks, adds to own", "1 2", "", 0)]
    [InlineData("its own factory", "joins, adds, saves", "1 2", "", 0)]
    [InlineData("its own factory", "processes a message", "1 2", "", 0)]
    [InlineData("singleton", "adds", "", "", 0)]
    [InlineData("another scope", "adds", "", "", 0)]
    public async Task What_the_handler_does_with_it_decides(
        string registration, string steps, string orders, string states, int warnings)
    {
        await RunTwiceAsync(registration, steps);
        Assert.Equal((orders, states, warnings), (await Orders(), await States(),
            Logged.Count(line => !line.Text.Contains("will be retried") && !line.Text.Contains("parked"))));
    }

    [Theory]
    [InlineData("interface", "adds, adds to own")]
    [InlineData("interface", "adds, saves")]
    [InlineData("its own factory", "adds, saves")]
    public async Task An_option_allows_unsaved_changes_and_separate_writes(string registration, string steps)
    {
        await RunTwiceAsync(registration, steps, allowUnsaved: true);
        Assert.Equal(("1 2", "", 0), (await Orders(), await States(), Logged.Count));
    }

    [Fact]
    public async Task A_handler_may_pass_its_message_to_another_runner()
    {
        Register("forwarded");
        services.AddIdemInboxRunner<Shop>(Name + " inner", async (own, work, _) => own.Add(Row(work)));
        await using var provider = services.AddIdemInboxRunner<Shop>(Name, (_, work, token) => work.Services
            .GetRequiredKeyedService<InboxRunner>(Name + " inner").HandleAsync(work.Message, token)).Services.BuildServiceProvider();
        await provider.GetRequiredKeyedService<InboxRunner>(Name).HandleAsync(Order(1));
        Assert.Equal(("1", "", 0), (await Orders(), await States(), Logged.Count));
    }

    // A context that finds nobody listening to its commands does not ask again for a while.
    [Fact]
    public async Task A_pooled_context_is_refused_although_it_was_just_used_outside_a_handler()
    {
        await using var provider = services.AddLogging().AddIdemInbox(options => options.Schema = Edition.Schema)
            .AddPooledDbContextFactory<Reports>(options => options.UseNpgsql(Server.Name).UseLoggerFactory(NullLoggerFactory.Instance)
                .ConfigureLoggingCacheTime(Patience))
            .AddScoped(scope => scope.GetRequiredService<IDbContextFactory<Reports>>().CreateDbContext())
            .AddIdemInboxRunner<Reports>(Name, async (_, work, _) =>
            {
                await using var second = work.Services.GetRequiredService<IDbContextFactory<Reports>>().CreateDbContext();
                second.Database.ExecuteSqlRaw(Edition.Insert(Name, 1));
            }).Services.BuildServiceProvider();
        var runner = provider.GetRequiredKeyedService<InboxRunner>(Name);
        var factory = provider.GetRequiredService<IDbContextFactory<Reports>>();
        var pooled = Enumerable.Range(0, 10).Select(_ => factory.CreateDbContext()).ToList();
        foreach (var context in pooled)
            await using (context)
                await context.Database.ExecuteSqlRawAsync("SELECT");
        await runner.HandleAsync(Order(1));
        Assert.Equal(("", "retrying"), (await Orders(), await States()));
        Assert.Contains("not one from a factory", (string?)await Errors());
    }

    [Theory]
    [InlineData(false, Verdict.Dead)]
    [InlineData(true, Verdict.Ack)]
    public async Task A_consumer_is_guarded_throughout_a_batch(bool allowUnsaved, Verdict second)
    {
        var resolve = Register("interface");
        await using var provider = services.AddIdemInboxConsumer<Shop>(Name, async (_, work, _) =>
            {
                var context = resolve(work.Services);
                var row = context.Set<Reservation>().Local.SingleOrDefault() ?? context.Attach(Row(work)).Entity;
                row.Copies += work.Message.Id == "2" ? 1 : 0;
            },
            (_, options) => (options.Attempts, options.AllowUnsavedChanges) = (1, allowUnsaved))
            .BuildServiceProvider();
        var results = await provider.GetRequiredKeyedService<InboxConsumer>(Name)
            .HandleBatchAsync([Order(1), Order(2)]);
        Assert.Equal([Verdict.Ack, second], results.Select(result => result.Verdict));
    }

    [Theory]
    [InlineData(0)]
    [InlineData(1)]
    public async Task Only_the_contexts_that_a_handler_uses_are_constructed(int used)
    {
        var resolve = Register("interface");
        await using var provider = services.AddIdemInboxRunner(Name, async (work, _) =>
        {
            if (used > 0)
                resolve(work.Services).Attach(Row(work));
        }).Services.BuildServiceProvider();
        constructed = 0;
        await provider.GetRequiredKeyedService<InboxRunner>(Name).TryOnceAsync(Order(1));
        Assert.Equal(used, constructed);
    }

    Reservation Row(InboxWork work) => new() { Consumer = Name, OrderId = work.Message.Id[0] - '0', Title = "Dune" };

    Shop Create() => new(new DbContextOptionsBuilder<Shop>().UseNpgsql(Server.Name).Options);

    // Returns how the handler gets its context.
    Func<IServiceProvider, DbContext> Register(string how)
    {
        void Connect(DbContextOptionsBuilder options) => options.UseNpgsql(Server.Name);

        services.AddLogging(logging => logging.AddProvider(this)).AddSingleton(Server.Source)
            .AddIdemInbox(options => options.Schema = Edition.Schema)
            .AddDbContext<Shop>(Connect, how == "transient" ? ServiceLifetime.Transient : ServiceLifetime.Scoped,
                how == "its own factory" ? ServiceLifetime.Singleton : ServiceLifetime.Scoped);
        _ = how switch
        {
            "interface" => services.AddScoped<IShop, Shop>(),
            "forwarded" => services.AddScoped<IShop>(scope => scope.GetRequiredService<Shop>()),
            "keyed" => services.AddKeyedScoped(how, (_, _) => Create()),
            "own options" => services.AddScoped<IShop>(_ => Create()),
            "own options, transient" => services.AddTransient<IShop>(_ => Create()),
            "singleton" => services.AddSingleton<IShop>(_ => Create()),
            "its own factory" => services.AddDbContextFactory<Shop>(Connect),
            "pooled" => services.AddDbContextPool<IShop, Reports>(Connect),
            "from a factory" => services.AddPooledDbContextFactory<Reports>(Connect).AddScoped<IShop>(
                scope => scope.GetRequiredService<IDbContextFactory<Reports>>().CreateDbContext()),
            _ => services,
        };
        return scope => how switch
        {
            "transient" => scope.GetRequiredService<Shop>(),
            "keyed" => scope.GetRequiredKeyedService<Shop>(how),
            "its own factory" => scope.GetRequiredService<IDbContextFactory<Shop>>().CreateDbContext(),
            "another scope" => scope.CreateScope().ServiceProvider.GetRequiredService<Shop>(),
            _ => (DbContext)scope.GetRequiredService<IShop>(),
        };
    }

    async Task RunTwiceAsync(string registration, string steps, bool allowUnsaved = false)
    {
        var resolve = Register(registration);
        await using var provider = services.AddIdemInboxRunner<Shop>(
            Name, async (own, work, _) => Play(steps, own, resolve(work.Services), work),
            (_, options) => options.AllowUnsavedChanges = allowUnsaved).Services.BuildServiceProvider();
        var runner = provider.GetRequiredKeyedService<InboxRunner>(Name);
        await runner.HandleAsync(Order(1));
        await runner.HandleAsync(Order(2));
    }

    void Play(string steps, Shop own, DbContext second, InboxWork work)
    {
        var row = Row(work);
        var insert = $"INSERT INTO reservation (consumer, order_id, title, copies) VALUES ('{Name}', {row.OrderId}, 'Dune', 1)";
        foreach (var step in steps.Split(", "))
            _ = step switch
            {
                "reads" => second.Attach(row),
                "adds" => second.Add(row),
                "changes" => second.Attach(row).Entity.Copies++,
                "saves" => second.SaveChanges(),
                "inserts directly" => second.Database.ExecuteSqlRaw(insert),
                "inserts returning" => second.Database.SqlQueryRaw<int>(string.Concat(insert, " RETURNING copies")).ToList(),
                "inserts in a block" => second.Database.ExecuteSqlRaw(string.Concat("DO $$BEGIN ", insert, "; END$$")),
                "catches a failed insert" => Record.Exception(() => second.Database.ExecuteSqlRaw(insert)),
                "inserts elsewhere" => InsertElsewhere(),
                "locks" => second.Database.SqlQuery<int>($"SELECT order_id FROM reservation FOR UPDATE SKIP LOCKED").ToList(),
                "processes a message" => second.ProcessAsync(new(row.OrderId, Name + " inner"), async () => second.Add(row)).Result,
                "joins" => Join(),
                "adds to own" => own.Add(Row(work)),
                "hands over" => (object?)own.Add(row),
                _ => throw new IOException(step),
            };

        int InsertElsewhere()
        {
            using var other = new Reports(new DbContextOptionsBuilder<Reports>().UseNpgsql(Server.Name).Options);
            return other.Database.ExecuteSqlRaw(insert);
        }

        IDbContextTransaction? Join()
        {
            second.Database.SetDbConnection(own.Database.GetDbConnection());
            return second.Database.UseTransaction(own.Database.CurrentTransaction!.GetDbTransaction());
        }
    }

    sealed class Shop : BookstoreContext, IShop
    {
        public Shop(DbContextOptions<Shop> options) : base(options) => Interlocked.Increment(ref constructed);
    }

    sealed class Reports(DbContextOptions<Reports> options) : BookstoreContext(options), IShop;
}

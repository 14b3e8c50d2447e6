// A hook that aborts the transaction between the handler's return and COMMIT, under each package that commits a DbContext.
using IdemInbox;
using MassTransit;
using MassTransit.Testing;
using Microsoft.AspNetCore.Builder;
using Microsoft.EntityFrameworkCore;
using Microsoft.EntityFrameworkCore.Storage;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Logging;
using Shop = Packages.WolverineTests.Shop;

namespace Packages;

public class CommitHookTests(PortableEdition edition) : RunnerBase(edition)
{
    public record Work(string Consumer);

    public class Worker(Shop shop) : IConsumer<Work>
    {
        public Task Consume(ConsumeContext<Work> context) => AddAsync(shop, context.Message.Consumer);
    }

    readonly Guid id = Guid.NewGuid();

    static readonly string[] Entries = ["ProcessAsync", "runner", "consumer", "endpoint", "MassTransit"];

    public static MatrixTheoryData<string, string> Cases => new(Entries, [.. CommitHooks.OfSave, CommitHooks.OfCommit]);

    public static MatrixTheoryData<string, string> DryRuns => new(Entries, ["nothing", "the transaction", "the context"]);

    [Theory, MemberData(nameof(Cases))]
    public async Task A_swallowed_error_keeps_the_message(string entry, string hook)
    {
        var hooks = new CommitHooks(seesCommits: hook == CommitHooks.OfCommit) { Next = hook };
        Assert.False(await IsProcessedAsync(entry, hooks));
        Assert.Equal(("", null, 0), (await Orders(), hooks.Next, hooks.Commits));

        for (var copy = 0; copy < 2; copy++)
            Assert.True(await IsProcessedAsync(entry, hooks));
        Assert.Equal("1", await Orders());
    }

    [Fact]
    public async Task The_error_names_a_remedy_that_works()
    {
        var hooks = new CommitHooks(seesCommits: true) { Next = CommitHooks.OfCommit };
        Assert.False(await IsProcessedAsync("runner", hooks));
        Assert.Contains("savepoint", (string?)await Errors());

        hooks.Next = CommitHooks.OfCommit;
        hooks.Action = context =>
        {
            context.Database.CurrentTransaction!.CreateSavepoint("audit");
            CommitHooks.SwallowError(context);
            context.Database.CurrentTransaction.RollbackToSavepoint("audit");
        };
        Assert.True(await IsProcessedAsync("runner", hooks));
        Assert.Equal(("1", null), (await Orders(), hooks.Next));
    }

    [Theory, MemberData(nameof(DryRuns))]
    public async Task A_suppressed_commit_keeps_the_message(string entry, string rollsBack)
    {
        var hooks = new CommitHooks(seesCommits: true) { Next = CommitHooks.OfCommit, Suppresses = true };
        hooks.Action = rollsBack switch
        {
            "the transaction" => context => context.Database.CurrentTransaction!.GetDbTransaction().Rollback(),
            "the context" => context => context.Database.RollbackTransaction(),
            _ => delegate { },
        };
        Assert.False(await IsProcessedAsync(entry, hooks));
        Assert.Equal(("", null), (await Orders(), hooks.Next));
        if (entry is "runner" or "consumer")
        {
            Assert.Equal("parked", await States());
            Assert.Contains("the server has not confirmed the commit", (string?)await Errors());
        }

        Assert.True(await IsProcessedAsync(entry, hooks));
        Assert.Equal("1", await Orders());
    }

    [Fact]
    public async Task TryOnce_allows_a_dry_run()
    {
        var hooks = new CommitHooks(seesCommits: true) { Next = CommitHooks.OfCommit, Suppresses = true, Action = delegate { } };
        var services = new ServiceCollection().AddLogging().AddDbContext<Shop>(options => hooks.AddTo(options.UseNpgsql(Server.Name)));
        services.AddIdemInboxRunner<Shop>(Name, (shop, _, _) => AddAsync(shop, Name));
        await using var provider = services.BuildServiceProvider();
        var result = await provider.GetRequiredKeyedService<InboxRunner>(Name).TryOnceAsync(Order(1));
        Assert.Equal((Outcome.Claimed, ""), (result.Outcome, await Orders()));
    }

    static async Task AddAsync(Shop shop, string consumer) =>
        await shop.AddAsync(new WolverineTests.Row { Consumer = consumer, OrderId = 1 });

    // Delivers the message to a new application, and returns whether that takes it for processed.
    // A runner or a consumer first retries the message if it is stored.
    async Task<bool> IsProcessedAsync(string entry, CommitHooks hooks)
    {
        var builder = WebApplication.CreateSlimBuilder();
        builder.Logging.ClearProviders();
        builder.Services.AddDbContext<Shop>(options => hooks.AddTo(options.UseNpgsql(Server.Name)))
            .AddIdemInbox(options => options.Schema = Edition.Schema);
        return await (entry switch
        {
            "ProcessAsync" => ProcessAsync(builder.Services),
            "runner" => RunAsync(builder.Services),
            "consumer" => ConsumeAsync(builder.Services),
            "endpoint" => PostAsync(builder),
            _ => PublishAsync(builder.Services),
        });
    }

    async Task<bool> ProcessAsync(IServiceCollection services)
    {
        await using var provider = services.BuildServiceProvider();
        var shop = provider.GetRequiredService<Shop>();
        return await Record.ExceptionAsync(() => shop.ProcessAsync(new(id, Name), () => AddAsync(shop, Name))) == null;
    }

    async Task<bool> RunAsync(IServiceCollection services)
    {
        services.AddIdemInboxRunner<Shop>(Name, (shop, _, _) => AddAsync(shop, Name), (_, options) => options.Polling = false);
        await using var provider = services.BuildServiceProvider();
        var runner = provider.GetRequiredKeyedService<InboxRunner>(Name);
        await Ask("SELECT idem_replay($consumer)");
        await runner.RunDueAsync(TimeSpan.FromHours(1));
        await runner.HandleAsync(Order(1));
        return await States() is "";
    }

    async Task<bool> ConsumeAsync(IServiceCollection services)
    {
        services.AddIdemInboxConsumer<Shop>(Name, (shop, _, _) => AddAsync(shop, Name), (_, options) => options.Attempts = 1);
        await using var provider = services.BuildServiceProvider();
        var consumer = provider.GetRequiredKeyedService<InboxConsumer>(Name);
        await Ask("SELECT idem_replay($consumer)");
        await consumer.RetryDueAsync();
        return (await consumer.HandleAsync(Order(1))).Verdict == Verdict.Ack;
    }

    async Task<bool> PostAsync(WebApplicationBuilder builder)
    {
        await using var app = builder.Build();
        app.Urls.Add("http://127.0.0.1:0");
        app.MapPost("/", (Shop shop) => AddAsync(shop, Name)).RequireIdempotencyKey(options =>
            (options.Consumer, options.Caller, options.UnsavedChanges) = (Name, _ => "caller", UnsavedChanges.Save));
        await app.StartAsync();
        using var http = new HttpClient(new SocketsHttpHandler { UseProxy = false });
        using var response = await http.SendAsync(new(HttpMethod.Post, app.Urls.Single()) { Headers = { { "Idempotency-Key", "k" } } });
        return response.IsSuccessStatusCode;
    }

    async Task<bool> PublishAsync(IServiceCollection services)
    {
        await using var provider = services.AddIdemInbox(options => options.ConsumerPrefix = Name + ".")
            .AddMassTransitTestHarness(TextWriter.Null, bus =>
            {
                bus.AddConsumer<Worker>();
                bus.UsingInMemory((context, memory) =>
                {
                    memory.UseIdemInbox<Shop>(context);
                    memory.ConfigureEndpoints(context);
                });
            }).BuildServiceProvider();
        var harness = provider.GetRequiredService<ITestHarness>();
        var received = new OutboxTests.Acknowledgement();
        harness.Bus.ConnectReceiveObserver(received);
        await harness.Start();
        await harness.Bus.Publish(new Work(Name), message => message.MessageId = id);
        await Task.WhenAny(received.Task).WaitAsync(Patience);
        return received.Task.IsCompletedSuccessfully && !received.HasFaulted;
    }
}

// Npgsql cancels a commit that waits for the synchronous standby, and the server reports success.
using System.Collections.Concurrent;
using IdemInbox;
using MassTransit;
using MassTransit.Testing;
using Microsoft.AspNetCore.Builder;
using Microsoft.AspNetCore.Hosting;
using Microsoft.AspNetCore.Http;
using Microsoft.EntityFrameworkCore;
using Microsoft.EntityFrameworkCore.Diagnostics;
using Microsoft.Extensions.DependencyInjection;
using Npgsql;
using Shop = Packages.WolverineTests.Shop;

namespace Packages;

public class StandbyOnExtension(ExtensionEdition edition) : StandbyTests(edition);

public class StandbyOnPortable(PortableEdition edition) : StandbyTests(edition);

public abstract class StandbyTests(Edition edition) : VerdictsBase(edition)
{
    // A broker's copy of such a message goes to a claim, not to the same call.
    static readonly string[] WithoutCopy = ["dead letter", "dead position", "effect"];

    static readonly string[] Entries =
    [
        "source", "at once", "batch", "position", "position at once", "positions", "context", "intercepted context",
        "consumer", "consumer's dead letter", "endpoint", "endpoint with a context", "MassTransit", .. WithoutCopy,
    ];

    readonly Guid id = Guid.NewGuid();
    CancellationToken cancellation;
    int performed;

    // They run concurrently, because each takes a timeout for the message and another for its copy.
    [Fact]
    public async Task Neither_a_message_nor_its_copy_is_acknowledged_after_the_timeout()
    {
        foreach (var entry in Entries)
            await Ask($"SELECT idem_register('{ConsumerOf(entry)}')");
        var early = new ConcurrentBag<string>();
        await using (await AbsentStandby.NameAsync(Server))
            await Task.WhenAll(Entries.Select(async entry =>
            {
                async Task DeliverAsync(string delivery)
                {
                    if (await IsAcknowledgedAsync(entry, "Command Timeout=1"))
                        early.Add($"{entry}: {delivery}");
                }
                // On a busy machine, a statement before the commit can time out too.
                await Wait.UntilAsync(async () =>
                {
                    await DeliverAsync("message");
                    return await HasCommittedAsync(entry);
                });
                if (!WithoutCopy.Contains(entry))
                    await DeliverAsync("copy");
            }));
        Assert.Equal(("", 0), (string.Join(", ", early.Order()), performed));

        foreach (var entry in Entries.Except(["effect"]))
            Assert.True(await IsAcknowledgedAsync(entry, ""), entry);
        Assert.Equal("1", await Server.OrdersAsync(ConsumerOf("source")));
    }

    [Theory]
    [InlineData("source")]
    [InlineData("intercepted context")]
    public async Task A_cancellation_that_ends_the_wait_is_thrown(string entry)
    {
        await Ask($"SELECT idem_register('{ConsumerOf(entry)}')");
        await using var standby = await AbsentStandby.NameAsync(Server);
        using var caller = new CancellationTokenSource();
        cancellation = caller.Token;
        var delivery = IsAcknowledgedAsync(entry, $"Command Timeout=0;Application Name={Name}");
        await Wait.UntilAsync(async () => await Ask(
            "SELECT count(*) = 1 FROM pg_stat_activity WHERE application_name = $consumer AND wait_event = 'SyncRep'") is true);
        await caller.CancelAsync();
        await Assert.ThrowsAnyAsync<OperationCanceledException>(() => delivery);
        Assert.True(await HasCommittedAsync(entry));
    }

    string ConsumerOf(string entry) => $"{Name}.{Array.IndexOf(Entries, entry)}";

    async Task<bool> HasCommittedAsync(string entry) => await Ask($"""
        SELECT '{ConsumerOf(entry)}' IN (
            SELECT consumer FROM reservation UNION SELECT consumer FROM idem_inbox UNION SELECT consumer FROM idem_attention)
        """) is true;

    async Task<bool> IsAcknowledgedAsync(string entry, string settings)
    {
        var consumer = ConsumerOf(entry);
        var (claim, position) = (new Claim(id, consumer), new PositionClaim("stream", 0, consumer, null));
        var builder = WebApplication.CreateEmptyBuilder(new());
        builder.Services.AddLogging().AddSingleton(_ => NpgsqlDataSource.Create($"{Server.Name};{settings}"))
            .AddIdemInbox(options => (options.Schema, options.ConsumerPrefix) = (Edition.Schema, Name + "."))
            .AddDbContext<Shop>(options => options.UseNpgsql($"{Server.Name};{settings};Pooling=false")
                .AddInterceptors(entry == "intercepted context" ? [new SeesCommits()] : []));
        if (entry.StartsWith("endpoint", StringComparison.Ordinal))
            return await PostAsync(builder, consumer, entry == "endpoint");
        if (entry == "MassTransit")
            return await PublishAsync(builder.Services, consumer);

        await using var provider = builder.Services.BuildServiceProvider();
        var (client, shop) = (provider.GetRequiredService<IdemInboxClient>(), provider.GetRequiredService<Shop>());
        NpgsqlBatchCommand[] commands = [new(Edition.Insert(consumer, 1))];
        Task Work(NpgsqlConnection connection) => new NpgsqlCommand(Edition.Insert(consumer, 1), connection).ExecuteNonQueryAsync();
        async Task<Outcome?> ConsumeAsync(InboxHandler handler) => await new InboxConsumer(
                provider.GetRequiredService<NpgsqlDataSource>(), consumer, handler, this, new() { Schema = Edition.Schema, Pause = TimeSpan.Zero })
            .HandleAsync(Message($"{id}")) is { Verdict: Verdict.Retry } ? null : Outcome.Claimed;
        try
        {
            return entry switch
            {
                "source" => await client.ProcessAsync(claim, Work, cancellation),
                "at once" => await client.ProcessAtOnceAsync(claim, commands),
                "batch" => (await client.ProcessBatchAsync([claim], (connection, _) => Work(connection)))[0].Outcome,
                "position" => await client.ProcessPositionAsync(position, Work),
                "position at once" => await client.ProcessPositionAtOnceAsync(position, commands),
                "positions" => (await client.ProcessPositionsAsync([position], (connection, _) => Work(connection)))[0],
                "consumer" => await ConsumeAsync((work, _) => Work(work.Connection)),
                "consumer's dead letter" => await ConsumeAsync(Throws(new InvalidMessageException())),
                "dead letter" => await client.DeadLetterAsync(claim, "poison") ? Outcome.Claimed : Outcome.Duplicate,
                "dead position" => await client.DeadLetterPositionAsync(position, "poison"),
                "effect" => await client.ActAsync(claim, async () => Interlocked.Increment(ref performed), wasDone: null),
                _ => await shop.ProcessAsync(claim, () => Work((NpgsqlConnection)shop.Database.GetDbConnection()), cancellation),
            } is Outcome.Claimed or Outcome.Duplicate;
        }
        catch (Exception error) when (error.GetBaseException() is TimeoutException)     // EF Core wraps it
        {
            return false;
        }
    }

    static async Task<bool> PostAsync(WebApplicationBuilder builder, string consumer, bool withoutContext)
    {
        builder.WebHost.UseKestrelCore();
        builder.Services.AddRoutingCore();
        await using var app = builder.Build();
        app.Urls.Add("http://127.0.0.1:0");
        app.MapPost("/", withoutContext ? (Delegate)((HttpContext http) => http.GetInboxConnection().Database) : (Shop _) => "done")
            .RequireIdempotencyKey(options => (options.Consumer, options.Caller) = (consumer, _ => "caller"));
        await app.StartAsync();
        using var http = new HttpClient(new SocketsHttpHandler { UseProxy = false });
        using var response = await http.SendAsync(new(HttpMethod.Post, app.Urls.Single()) { Headers = { { "Idempotency-Key", "k" } } });
        return response.IsSuccessStatusCode;
    }

    async Task<bool> PublishAsync(IServiceCollection services, string consumer)
    {
        await using var provider = services.AddMassTransitTestHarness(TextWriter.Null, bus =>
        {
            bus.AddConsumer<CommitHookTests.Worker>();
            bus.UsingInMemory((context, memory) =>
            {
                memory.UseIdemInbox<Shop>(context);
                memory.ReceiveEndpoint(consumer[(Name.Length + 1)..], endpoint => endpoint.ConfigureConsumers(context));
            });
        }).BuildServiceProvider();
        var harness = provider.GetRequiredService<ITestHarness>();
        var received = new OutboxTests.Acknowledgement();
        harness.Bus.ConnectReceiveObserver(received);
        await harness.Start();
        await harness.Bus.Publish(new CommitHookTests.Work(consumer), message => message.MessageId = id);
        await Task.WhenAny(received.Task).WaitAsync(TimeSpan.FromMinutes(3));
        return received.Task.IsCompletedSuccessfully && !received.HasFaulted;
    }

    sealed class SeesCommits : DbTransactionInterceptor;
}

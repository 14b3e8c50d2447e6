// The options of a connection string or a data source that change how Npgsql reads a result.
using System.Collections.Concurrent;
using System.Text;
using IdemInbox;
using Microsoft.EntityFrameworkCore;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Diagnostics.HealthChecks;
using Npgsql;

namespace Packages;

public class NpgsqlOptionsOnExtension(ExtensionEdition edition) : NpgsqlOptionTests(edition);

public class NpgsqlOptionsOnPortable(PortableEdition edition) : NpgsqlOptionTests(edition);

public abstract class NpgsqlOptionTests(Edition edition) : RunnerBase(edition)
{
    // Larger than the read buffer.
    static readonly string Text = new('é', 10_000);

    static readonly string Headers = $$"""{"text": "{{Text}}"}""";

    readonly ConcurrentQueue<string> delivered = [];

    [Theory]
    [InlineData("Array Nullability Mode=Always")]
    [InlineData("Array Nullability Mode=PerInstance")]
    [InlineData("Server Compatibility Mode=NoTypeLoading")]
    [InlineData("Load Table Composites=true;Include Error Detail=true;Include Failed Batched Command=true")]
    [InlineData("Client Encoding=LATIN1;Encoding=iso-8859-1")]
    [InlineData("Timezone=Pacific/Kiritimati;Options=-c DateStyle=German -c IntervalStyle=iso_8601 -c bytea_output=escape")]
    [InlineData("Read Buffer Size=4096;Max Auto Prepare=100;Auto Prepare Min Usages=1")]
    [InlineData("Multiplexing=true")]
    public Task A_connection_string_may_have(string settings) =>
        ReadEveryResultAsync(NpgsqlDataSource.Create($"{Server.Name};{settings}"));

    [Theory]
    [InlineData("more mappings")]
    [InlineData("fewer types")]
    [InlineData("a slim builder")]
    public Task A_data_source_may_have(string options) => ReadEveryResultAsync(options switch
    {
        "more mappings" => new NpgsqlDataSourceBuilder(Server.Name).MapEnum<Outcome>("idem_outcome")
            .EnableUnmappedTypes().EnableRecordsAsTuples().EnableDynamicJson()
            .ConfigureJsonOptions(System.Text.Json.JsonSerializerOptions.Web).Build(),
        "fewer types" => new NpgsqlDataSourceBuilder(Server.Name)
            .ConfigureTypeLoading(types => types.SetTypeLoadingSchemas("public")).Build(),
        _ => new NpgsqlSlimDataSourceBuilder(Server.Name).EnableArrays().Build(),
    });

    async Task ReadEveryResultAsync(NpgsqlDataSource source)
    {
        await using var pool = source;
        await RunAsync(pool);
        await CallClientAsync(pool);
        Assert.Empty(Lines("Cast"));
    }

    // A stored message, a send from a slot and one from a request, and an effect that is repeated.
    async Task RunAsync(NpgsqlDataSource pool)
    {
        await Schedule("10 ms");
        var calls = 0;
        await using var runner = new InboxRunner(pool, Name, async (work, token) =>
        {
            if (work.TryNumber == 1)
                throw new RetryLaterException();
            Assert.Equal(Text, work.Message.Headers["text"]);
            _ = work.Transaction;
            await work.Outbox.SendAsync("slot", work.Message.Body, Headers, token);
            await work.Outbox.SendAsync("email", work.Message.Body, Headers, token);
        }, this, new()
        {
            Interval = TimeSpan.FromMilliseconds(20),
            SweepAfter = TimeSpan.Zero,     // which makes a slot renew its messages
            Maintain = true,
            Publisher = DeliverAsync,
            Effects = new Dictionary<string, InboxEffect>
            {
                ["email"] = new((message, token) => ++calls == 1 ? throw new IOException() : DeliverAsync(message, token))
                {
                    IdempotencyWindow = TimeSpan.FromDays(1),
                },
            },
        });
        await runner.StartAsync().WaitAsync(Patience);
        await runner.HandleAsync(new("é", Encoding.UTF8.GetBytes(Text), InboxHeaders.FromJson(Headers)));
        await using (var connection = await pool.OpenConnectionAsync())
        await using (var transaction = await connection.BeginTransactionAsync())
        {
            await transaction.SendAsync(Name, "request", Encoding.UTF8.GetBytes(Text), Headers);
            await transaction.CommitAsync();
        }
        await Wait.UntilAsync(async () => delivered.Distinct().Count() == 3);
        await runner.StopAsync();
        Assert.Equal(["email", "request", "slot"], delivered.Distinct().Order());
    }

    async Task CallClientAsync(NpgsqlDataSource pool)
    {
        var services = new ServiceCollection().AddLogging().AddSingleton(pool).AddIdemInbox(options => options.Schema = Edition.Schema);
        await using var provider = services.AddHealthChecks().AddIdemInbox().Services.BuildServiceProvider();
        Assert.Equal(HealthStatus.Healthy, (await provider.GetRequiredService<HealthCheckService>().CheckHealthAsync()).Status);

        var client = provider.GetRequiredService<IdemInboxClient>();
        await using var context = new DbContext(new DbContextOptionsBuilder().UseNpgsql(pool).Options);
        Assert.Equal(Outcome.Claimed, await context.ProcessAsync(new(1, Name) { Schema = Edition.Schema }, () => Task.CompletedTask));
        Assert.Equal(Outcome.Duplicate, await client.ProcessAtOnceAsync(new(1, Name), []));
        Assert.Equal([Outcome.Duplicate, Outcome.Claimed],
            (await client.ProcessBatchAsync([new(1, Name), new(2, Name)], (_, _) => Task.CompletedTask)).Select(each => each.Outcome));
        Assert.Equal(Outcome.Claimed, await client.ActAsync(new(3, Name), () => Task.CompletedTask, wasDone: null));
        Assert.True(await client.DeadLetterAsync(new(4, Name), "é", Headers));
        Assert.Equal([Outcome.Claimed], await client.ProcessPositionsAsync([new("é", 1, Name, -1)], (_, _) => Task.CompletedTask));
        Assert.Equal(1, await client.GetPositionAsync("é", Name));

        await client.ProcessAsync(new(5, Name),
            (_, outbox) => outbox.SendTextAsync("client", Text, Headers), DeliverAsync);
        Assert.Equal("client", delivered.Last());
    }

    async Task DeliverAsync(UnsentMessage message, CancellationToken cancellation) => delivered.Enqueue(
        Encoding.UTF8.GetString(message.Body) == Text && InboxHeaders.FromJson(message.Headers)["text"] as string == Text
            ? message.Destination : $"garbled {message.Destination}");
}

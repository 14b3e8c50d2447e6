// Sending with the core and EF Core packages, and the sweeper.
using System.Collections.Concurrent;
using System.Text;
using Bookstore;
using IdemInbox;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Hosting;

namespace Packages;

public class SendingOnExtension(ExtensionEdition edition) : SendingTests(edition);

public class SendingOnPortable(PortableEdition edition) : SendingTests(edition);

public abstract class SendingTests(Edition edition) : EditionTests(edition)
{
    readonly ConcurrentQueue<UnsentMessage> published = [];
    Func<string, bool> refuses = _ => false;

    string Published => string.Join(' ', published.Select(message => message.Destination));

    protected async Task Publish(UnsentMessage message, CancellationToken cancellation) =>
        published.Enqueue(refuses(message.Destination) ? throw new IOException() : message);

    static async Task Send(ClaimOutbox outbox, params IEnumerable<string> destinations)
    {
        foreach (var destination in destinations)
            await outbox.SendAsync(destination, Encoding.UTF8.GetBytes(destination));
    }

    async Task Strand(string id, IEnumerable<string> destinations, string? consumer = null) =>
        await Assert.ThrowsAsync<IOException>(() => Client.ProcessAsync(
            new(id, consumer ?? Name), (_, outbox) => Send(outbox, destinations), (_, _) => throw new IOException()));

    async Task<Outcome> Process(string with, Func<ClaimOutbox, Task> work)
    {
        await using var scope = Services.CreateAsyncScope();
        var context = scope.ServiceProvider.GetRequiredService<BookstoreContext>();
        return await (with switch
        {
            "Npgsql" => Client.ProcessAsync(new(7, Name), (_, outbox) => work(outbox), Publish),
            "Npgsql position" => Client.ProcessPositionAsync(new("s", 7, Name, -1), (_, outbox) => work(outbox), Publish),
            "EF Core" => context.ProcessAsync(new(7, Name), work, Publish),
            _ => context.ProcessPositionAsync(new("s", 7, Name, -1), work, Publish),
        });
    }

    [Theory]
    [InlineData("Npgsql")]
    [InlineData("Npgsql position")]
    [InlineData("EF Core")]
    [InlineData("EF Core position")]
    public async Task Only_committed_messages_go_out_and_a_duplicate_publishes_the_rest(string with)
    {
        await Assert.ThrowsAsync<FormatException>(() => Process(with, async outbox =>
        {
            await Send(outbox, "rolled back");
            throw new FormatException();
        }));
        refuses = destination => destination == "b";
        await Assert.ThrowsAsync<IOException>(() => Process(with, outbox => Send(outbox, "a", "b", "c")));
        Assert.Equal("a", Published);
        refuses = _ => false;
        for (var i = 0; i < 2; i++)
            Assert.Equal(Outcome.Duplicate, await Process(with, outbox => Send(outbox, "again")));
        Assert.Equal("a b c", Published);
    }

    [Fact]
    public async Task A_message_is_published_as_it_was_stored()
    {
        var id = Guid.Empty;
        await Process("Npgsql", async outbox =>
        {
            id = await outbox.SendAsync("a'b", new byte[] { 0, 255 }, """{"k": 1}""");
            await outbox.SendAsync("empty", default);
        });
        var (first, second) = (published.First(), published.Last());
        Assert.Equal((id, "a'b", "00FF", """{"k": 1}""", "7"),
            (first.Id, first.Destination, Convert.ToHexString(first.Body), first.Headers, first.IncomingId));
        Assert.Equal((0, null), (second.Body.Length, second.Headers));
    }

    [Fact]
    public async Task A_batch_sends_nothing_for_a_message_that_fails()
    {
        Claim[] claims = [.. "abc".Select(id => new Claim($"{id}", Name) { Schema = Edition.Schema })];
        await Client.ProcessBatchAsync(claims, async (connection, i) =>
        {
            await Send(new(connection, claims[i]), $"{claims[i].MessageId}");
            ArgumentOutOfRangeException.ThrowIfEqual(i, 1);
        });
        await using var after = await Server.Source.OpenConnectionAsync();
        foreach (var claim in claims)
            await new ClaimOutbox(after, claim).PublishAsync(Publish);
        Assert.Equal("a c", Published);
    }

    [Fact]
    public async Task A_sweep_keeps_the_order_and_passes_messages_that_fail()
    {
        string[] blocked = ["bad", .. Enumerable.Range(0, 150).Select(number => $"{number}")];
        await Strand("first", blocked);
        await Strand("second", ["good"]);
        Assert.Equal(0, await Client.SweepAsync(Name, Publish, TimeSpan.FromHours(1)));
        refuses = destination => destination == "bad";
        await Assert.ThrowsAsync<AggregateException>(() => Client.SweepAsync(Name, Publish, TimeSpan.Zero));
        Assert.Equal("good", Published);
        refuses = _ => false;
        await Server.AskAsync($"SELECT {Edition.Quoted}.idem_age('1 hour')");
        Assert.Equal(blocked.Length, await Client.SweepAsync(Name, Publish, TimeSpan.Zero));
        Assert.Equal("good " + string.Join(' ', blocked), Published);
    }

    [Fact]
    public async Task Hosted_sweepers_outlast_a_failure()
    {
        await Strand("m", ["a"]);
        await Strand("m", ["b"], Name + "2");
        var calls = 0;
        refuses = _ => Interlocked.Increment(ref calls) <= 2;
        var builder = Host.CreateEmptyApplicationBuilder(null);
        Server.AddTo(builder.Services).AddIdemInboxSweeper(Name, _ => Publish).AddIdemInboxSweeper(Name + "2", _ => Publish)
            .AddIdemInbox(options => (options.SweepAfter, options.SweepInterval) = (TimeSpan.Zero, TimeSpan.FromMilliseconds(10)));
        using var host = builder.Build();
        await host.StartAsync();
        await Wait.UntilAsync(async () =>
        {
            await Server.AskAsync($"SELECT {Edition.Quoted}.idem_age('5 s')");
            return published.Count == 2;
        });
        await host.StopAsync();
        Assert.Equal(["a", "b"], published.Select(message => message.Destination).Order());
    }
}

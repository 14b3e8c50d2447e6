using System.Text.Json;
using Microsoft.Extensions.Configuration;

namespace Programs;

// Calls and values that new overloads and new members could disturb.
public sealed class CallTests : ProgramBase
{
    readonly List<UnsentMessage> published = [];

    [Fact]
    public async Task Sends_with_untyped_arguments_are_not_ambiguous()
    {
        await SendAsync(async outbox =>
        {
            await outbox.SendAsync("bytes", new byte[1], null, default);
            await outbox.SendAsync("null bytes", (byte[]?)null, null, new());
            await outbox.SendTextAsync("text", "ab", null, new());
            await outbox.SendWithoutBodyAsync("none", default, default);
            Func<string, string, string?, CancellationToken, Task<Guid>> send = outbox.SendTextAsync;
            await send("delegate", "abc", null, default);
        });
        Assert.Equal([(true, 1), (true, 0), (true, 2), (false, 0), (true, 3)],
            published.Select(message => (message.HasBody, message.Body.Length)));
    }

    [Fact]
    public async Task A_publisher_gets_the_headers_as_PostgreSQL_prints_them()
    {
        string?[] given = [null, "{}", """{"a": "\u0001é", "b": 1.10}""", """{"c": {"$idem_bytes": "/w=="}}"""];
        await SendAsync(async outbox =>
        {
            foreach (var headers in given)
                await outbox.SendTextAsync("next", "", headers);
        });
        Assert.Equal(given, published.Select(message => message.Headers));
    }

    [Fact]
    public async Task An_outgoing_message_equals_its_copies()
    {
        await SendAsync(outbox => outbox.SendTextAsync("next", "a", """{"a": "\u0001"}"""));
        var message = Assert.Single(published);
        var (id, destination, body, headers, incomingId) = message;
        Assert.Equal(message, new(id, destination, body, headers, incomingId));
        var restored = JsonSerializer.Deserialize<UnsentMessage>(JsonSerializer.Serialize(message))!;
        Assert.Equal(message, restored with { Body = body });
    }

    [Fact]
    public void Messages_keep_their_members_in_JSON()
    {
        static IEnumerable<string> Members(object value) =>
            JsonSerializer.SerializeToElement(value).EnumerateObject().Select(member => member.Name);

        Assert.Equal(["Id", "Body", "Headers", "Redelivered", "Stream", "Position"], Members(Message("1")));
        Assert.Equal(["Id", "Destination", "Body", "Headers", "IncomingId", "HasBody"],
            Members(new UnsentMessage(Guid.Empty, "", [], null, "")));
    }

    [Fact]
    public void An_id_of_another_type_names_its_parameter() =>
        Assert.Throws<ArgumentException>("id", () => new ConsumedMessage(1.5, null));

    [Fact]
    public void Options_are_bound_compared_and_serialized()
    {
        var settings = new ConfigurationBuilder()
            .AddInMemoryCollection([new("Slots", "3"), new("Exchange", "events")]).Build();
        var expected = new RabbitConsumerOptions
        {
            Slots = 3,
            Exchange = "events",
            TimeLimit = TimeSpan.FromMinutes(1),
            Grace = TimeSpan.FromSeconds(20),
            PublishTimeout = TimeSpan.FromSeconds(30),
            SweepAfter = TimeSpan.FromMinutes(1),
            Interval = TimeSpan.FromSeconds(1),
        };
        Assert.Equal(expected, settings.Get<RabbitConsumerOptions>());
        Assert.Contains("\"Slots\":3", JsonSerializer.Serialize<InboxRunnerOptions>(expected));
    }

    [Fact]
    public async Task Derived_options_may_use_later_names_and_are_left_unchanged()
    {
        var options = new OwnOptions();
        await using var runner = Runner(DoNothing, options);
        await runner.HandleAsync(Message("1"));
        Assert.Equal(new(), options);
        Assert.Empty(Log.Problems);
    }

    async Task SendAsync(Func<ClaimOutbox, Task> send)
    {
        await using var runner = Runner(
            (work, _) => send(work.Outbox), new() { Publisher = async (message, _) => published.Add(message) });
        await runner.HandleAsync(Message("1"));
    }

#pragma warning disable CS0108 // Hiding a new member is only a warning.
    sealed record OwnOptions : InboxRunnerOptions
    {
        public string Effects { get; init; } = "none";

        public Func<ConsumedMessage, object?> FindId { get; init; } = _ => throw new NotSupportedException();
    }
#pragma warning restore CS0108
}

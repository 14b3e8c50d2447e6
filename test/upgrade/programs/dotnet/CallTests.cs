namespace Programs;

// Calls that new overloads could disturb.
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

    async Task SendAsync(Func<ClaimOutbox, Task> send)
    {
        await using var runner = Runner(
            (work, _) => send(work.Outbox), new() { Publisher = async (message, _) => published.Add(message) });
        await runner.HandleAsync(Message("1"));
    }
}

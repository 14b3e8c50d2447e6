using Microsoft.AspNetCore.Http;

namespace Programs;

// Endpoints that require an Idempotency-Key.
public sealed class EndpointTests : ContextProgramBase
{
    [Fact]
    public async Task The_publisher_gets_what_the_request_sent()
    {
        const string headers = """{"note": "$idem_ \u0001", "price": 1.10}""";
        var (id, published) = (Guid.Empty, new List<UnsentMessage>());
        await PostTwiceAsync<Shop>(
            async (HttpContext http, Shop _) =>
                id = await http.GetInboxOutbox().SendAsync("shipping", new byte[] { 7 }, headers, default),
            options => options.Publisher = _ => async (message, _) => published.Add(message));
        var sent = Assert.Single(published);
        Assert.Equal((id, "shipping", 7, headers), (sent.Id, sent.Destination, sent.Body.Single(), sent.Headers));
    }
}

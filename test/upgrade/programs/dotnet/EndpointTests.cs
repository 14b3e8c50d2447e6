using Microsoft.AspNetCore.Http;
using Microsoft.EntityFrameworkCore;
using Microsoft.Extensions.Logging;

namespace Programs;

// Endpoints that require an Idempotency-Key.
public sealed class EndpointTests : ContextProgramBase
{
    [Fact]
    public async Task A_dropped_assignment_is_logged_with_its_fields()
    {
        await PostTwiceAsync<Shop>((Shop shop) =>
        {
            shop.Books.Single().Sold = 100;
            shop.SellDirectly();
        });
        Assert.Equal(1, await SoldAsync());
        var line = Assert.Single(Log.Problems);
        Assert.Equal(("IdemInbox.IdempotentEndpoint", LogLevel.Warning, "LogUnsaved", Name),
            (line.Category, line.Level, line.Event.Name, line.Fields["Consumer"]));
        Assert.Equal(["Book"], (IEnumerable<string>)line.Fields["Entities"]!);
    }

    [Fact]
    public async Task An_assignment_to_a_row_with_a_new_version_causes_no_conflict()
    {
        await PostTwiceAsync<Shop>((Shop shop) =>
        {
            shop.Tills.Single().Total = 100;
            shop.Tills.ExecuteUpdate(set => set.SetProperty(till => till.Total, 7));
        });
        Assert.Equal(7, await SqlAsync($"""SELECT "Total" FROM {Name}."Tills" """));
    }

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

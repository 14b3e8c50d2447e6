using System.Diagnostics;
using Microsoft.EntityFrameworkCore;
using Wolverine;

namespace Programs;

// Calls the middleware as generated handler code does, which saves compiling that code.
public sealed class WolverineTests : ContextProgramBase
{
    async Task HandleAsync(Envelope envelope)
    {
        await using var shop = new Shop(new DbContextOptionsBuilder<Shop>().UseNpgsql(ShopConnectionString).Options);
        if (await IdemInboxMiddleware<Shop>.BeforeAsync(shop, envelope, default) == HandlerContinuation.Continue)
        {
            shop.Books.Single().Sold++;
            await IdemInboxMiddleware<Shop>.AfterAsync(shop, default);
        }
        await IdemInboxMiddleware<Shop>.FinallyAsync(shop);
    }

    [Fact]
    public async Task Each_delivery_has_an_internal_span_under_that_of_the_bus()
    {
        var spans = new List<(ActivityKind, string?, object?)>();
        using var listener = new ActivityListener
        {
            ShouldListenTo = source => source.Name == "IdemInbox",
            Sample = (ref _) => ActivitySamplingResult.AllData,
            ActivityStopped = span => spans.Add((span.Kind, span.ParentId, span.GetTagItem("idem_inbox.outcome"))),
        };
        ActivitySource.AddActivityListener(listener);
        var envelope = new Envelope { Id = Guid.NewGuid(), Destination = new($"rabbitmq://queue/{Name}"), Data = [] };

        using var bus = new Activity("bus").Start();
        await HandleAsync(envelope);
        await HandleAsync(envelope);
        Assert.Equal([(ActivityKind.Internal, bus.Id, "Claimed"), (ActivityKind.Internal, bus.Id, "Duplicate")], spans);
        Assert.Equal(1, await SoldAsync());
    }
}

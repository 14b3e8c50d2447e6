using Microsoft.Extensions.DependencyInjection;

namespace Programs;

// Handlers that get a second instance of their runner's context, and lose nothing by it.
public sealed class SecondContextTests : ContextProgramBase
{
    async Task SellOneAsync(Action<Shop, Shop> handler, bool isAllowed = false)
    {
        using var host = BuildHost(services => services.AddDbContext<Shop>(Connect, ServiceLifetime.Transient)
            .AddIdemInboxRunner<Shop>(Name, async (own, work, _) => handler(own, work.Services.GetRequiredService<Shop>()),
                (_, options) => options.AllowUnsavedChanges = isAllowed));
        await using var runner = host.Services.GetRequiredKeyedService<InboxRunner>(Name);
        await runner.HandleAsync(Message("a"));
        Assert.Equal(1, await SoldAsync());
        Assert.DoesNotContain(Log.Problems, line => line.Error != null);
    }

    [Fact]
    public Task A_second_context_may_read() =>
        SellOneAsync((own, second) => own.Books.Single().Sold = second.Books.Single().Sold + 1);

    [Fact]
    public Task With_the_option_a_second_context_may_save_by_itself() => SellOneAsync((_, second) =>
    {
        second.Books.Single().Sold++;
        second.SaveChanges();
    }, isAllowed: true);

    [Fact]
    public Task A_second_context_may_load_what_the_first_one_saves() =>
        SellOneAsync((own, second) => own.Update(second.Books.Single()).Entity.Sold++);
}

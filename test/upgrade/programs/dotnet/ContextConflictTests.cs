using Microsoft.EntityFrameworkCore;
using Microsoft.Extensions.DependencyInjection;

namespace Programs;

// What a consumer does about DbUpdateConcurrencyException.
public sealed class ContextConflictTests : ContextProgramBase
{
    int runs;

    async Task<InboxResult> HandleAsync(Func<Shop, Task> handler)
    {
        using var host = BuildHost(services => services.AddDbContext<Shop>(Connect)
            .AddIdemInboxConsumer<Shop>(Name, (shop, _, _) => handler(shop),
                (_, options) => (options.Attempts, options.Pause) = (1, TimeSpan.Zero)));
        return await host.Services.GetRequiredKeyedService<InboxConsumer>(Name).HandleAsync(Message("a"));
    }

    async Task LoseRaceAsync(Shop shop)
    {
        runs++;
        shop.Tills.Single().Total++;
        await SqlAsync($"""UPDATE {Name}."Tills" SET "Total" = "Total" + 1""");
    }

    [Fact]
    public async Task A_message_that_comes_before_its_version_is_redelivered()
    {
        var result = await HandleAsync(async shop => shop.Attach(new Shop.Till { Id = 1, Total = 1 }).Entity.Total++);
        Assert.Equal(Verdict.Retry, result.Verdict);
    }

    [Fact]
    public async Task A_message_that_loses_every_race_is_redelivered()
    {
        var result = await HandleAsync(LoseRaceAsync);
        Assert.Equal((Verdict.Retry, 11), (result.Verdict, runs));
        Assert.IsType<DbUpdateConcurrencyException>(result.Error);
    }

    [Fact]
    public async Task A_conflict_that_the_handler_reports_itself_is_repeated_at_once()
    {
        var result = await HandleAsync(async _ =>
        {
            if (++runs <= 3)
                throw new IOException("The order has changed.", new DbUpdateConcurrencyException());
        });
        Assert.Equal((Verdict.Ack, 4), (result.Verdict, runs));
    }

    [Fact]
    public async Task A_conflict_that_the_handler_keeps_reporting_is_redelivered()
    {
        var result = await HandleAsync(_ => throw new DbUpdateConcurrencyException());
        Assert.Equal(Verdict.Retry, result.Verdict);
    }

    [Fact]
    public async Task A_handler_may_clear_its_context_before_it_passes_a_conflict_on()
    {
        var result = await HandleAsync(async shop =>
        {
            try
            {
                if (runs < 3)
                    await LoseRaceAsync(shop);
                await shop.SaveChangesAsync();
            }
            finally
            {
                shop.ChangeTracker.Clear();
            }
        });
        Assert.Equal((Verdict.Ack, 3), (result.Verdict, runs));
    }

    [Fact]
    public async Task A_handler_may_declare_a_conflict_invalid()
    {
        var result = await HandleAsync(async shop =>
        {
            await LoseRaceAsync(shop);
            throw new InvalidMessageException("Too late.", await Record.ExceptionAsync(() => shop.SaveChangesAsync()));
        });
        Assert.Equal((Verdict.Dead, 1), (result.Verdict, runs));
    }
}

// Many orders for one book, with EF Core.
using System.Collections.Concurrent;
using System.ComponentModel.DataAnnotations;
using System.ComponentModel.DataAnnotations.Schema;
using IdemInbox;
using Microsoft.EntityFrameworkCore;
using Microsoft.Extensions.DependencyInjection;

namespace Packages;

[Table("shelf")]
public class Shelf
{
    [Key, Column("name")] public required string Name { get; set; }
    [ConcurrencyCheck, Column("reserved")] public int Reserved { get; set; }
}

public class ShelfContext(DbContextOptions<ShelfContext> options) : DbContext(options)
{
    public DbSet<Shelf> Shelves => Set<Shelf>();
}

public class StockTests(ExtensionEdition edition) : VerdictsBase(edition)
{
    static ConsumedMessage[] Orders(int count) =>
        [.. Enumerable.Range(0, count).Select(number => Message($"{number}"))];

    async Task<IServiceCollection> StockAsync()
    {
        await Ask("""
            CREATE TABLE IF NOT EXISTS shelf (name text PRIMARY KEY, reserved int);
            INSERT INTO shelf VALUES ($consumer, 0)
            """);
        return Server.AddTo(new ServiceCollection()).AddDbContext<ShelfContext>(
            options => options.UseNpgsql(Server.Name + ";Maximum Pool Size=20"));
    }

    Task<object?> Reserved() => Ask("SELECT reserved FROM shelf WHERE name = $consumer");

    async Task ReserveOne(ShelfContext context, InboxWork work, CancellationToken cancellation) =>
        (await context.Shelves.SingleAsync(shelf => shelf.Name == Name, cancellation)).Reserved++;

    [Fact]
    public async Task Each_message_of_a_batch_sees_what_the_earlier_ones_reserved()
    {
        await using var services = (await StockAsync())
            .AddIdemInboxConsumer<ShelfContext>(Name, async (context, _, cancellation) =>
            {
                var shelf = context.Shelves.Where(shelf => shelf.Name == Name);
                if ((await shelf.SingleAsync(cancellation)).Reserved + 2 <= 5)
                    await shelf.ExecuteUpdateAsync(
                        set => set.SetProperty(x => x.Reserved, x => x.Reserved + 2), cancellation);
            }).BuildServiceProvider();
        await services.GetRequiredKeyedService<InboxConsumer>(Name).HandleBatchAsync(Orders(10));
        Assert.Equal(4, await Reserved());
    }

    [Fact]
    public async Task A_concurrency_token_makes_no_dead_letters()
    {
        await using var services = (await StockAsync())
            .AddIdemInboxConsumer<ShelfContext>(Name, ReserveOne).BuildServiceProvider();
        var consumer = services.GetRequiredKeyedService<InboxConsumer>(Name);
        await Parallel.ForEachAsync(Orders(60), new ParallelOptions { MaxDegreeOfParallelism = 20 },
            async (order, token) =>
            {
                while ((await consumer.HandleAsync(order, token)).Verdict == Verdict.Retry)
                {
                }
            });
        Assert.Equal((60, ""), (await Reserved(), await States()));
    }

    [Fact]
    public async Task A_runner_repeats_conflicts_with_a_new_handler_and_context()
    {
        var contexts = new ConcurrentBag<ShelfContext>();
        await using var services = (await StockAsync()).AddSingleton(contexts).AddSingleton(Name)
            .AddIdemInboxRunner<ShelfContext, Reserver>(Name).Services.BuildServiceProvider();
        var runner = services.GetRequiredKeyedService<InboxRunner>(Name);
        await Task.WhenAll(Orders(60).Select(order => runner.HandleAsync(order)));
        // A message that loses every time is retried on the schedule, which is rare.
        Assert.InRange((int)(await Reserved())!, 55, 60);
        Assert.Distinct(contexts);
    }

    sealed class Reserver(
        ShelfContext context, string name, ConcurrentBag<ShelfContext> seen) : IInboxHandler
    {
        public async Task HandleAsync(InboxWork work, CancellationToken cancellation)
        {
            seen.Add(context);
            (await context.Shelves.SingleAsync(shelf => shelf.Name == name, cancellation))
                .Reserved++;
        }
    }
}

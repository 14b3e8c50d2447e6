// Messages that name their row's version, and whose handler expects the one before it.
using System.ComponentModel.DataAnnotations;
using IdemInbox;
using Microsoft.EntityFrameworkCore;
using Microsoft.Extensions.DependencyInjection;

namespace Packages;

public class VersionedMessageTests(ExtensionEdition edition) : RunnerBase(edition)
{
    [Theory]
    [InlineData(1, 7, Verdict.Retry)]
    [InlineData(1, 6, Verdict.Ack)]
    [InlineData(1, 5, Verdict.Dead)]
    [InlineData(404, 7, Verdict.Dead)]
    public async Task A_consumer_waits_for_a_version_that_may_still_come(int row, int version, Verdict verdict)
    {
        await using var services = (await AtVersionAsync(5)).AddIdemInboxConsumer<Copies>(
            Name, async (context, _, _) => context.Apply(row, version),
            (_, options) => options.Pause = TimeSpan.Zero).BuildServiceProvider();
        var result = await services.GetRequiredKeyedService<InboxConsumer>(Name).HandleAsync(Order(1));
        Assert.Equal(verdict, result.Verdict);
    }

    [Fact]
    public async Task A_runner_repeats_an_early_message_until_its_turn()
    {
        var runs = 0;
        await using var services = (await AtVersionAsync(5)).AddIdemInboxRunner<Copies>(Name, async (context, _, _) =>
        {
            if (++runs == 5)
                await Ask("""UPDATE "Items" SET "Version" = 6""");
            context.Apply(1, 7);
        }).Services.BuildServiceProvider();
        await services.GetRequiredKeyedService<InboxRunner>(Name).HandleAsync(Order(1));
        Assert.Equal(("", 7), (await States(), await Ask("""SELECT "Version" FROM "Items" """)));
    }

    [Fact]
    public async Task So_it_does_with_an_entity_that_has_owned_and_complex_parts()
    {
        var runs = 0;
        await Crates.CreateAsync(Server);
        await using var services = Server.AddTo(new ServiceCollection()).AddScoped(_ => new Crates(Server))
            .AddIdemInboxRunner<Crates>(Name, async (context, _, _) =>
            {
                context.Held.Count++;
                if (++runs < 5)
                    context.Entry(context.Held).Property("Version").OriginalValue = uint.MaxValue;
            }).Services.BuildServiceProvider();
        await services.GetRequiredKeyedService<InboxRunner>(Name).HandleAsync(Order(1));
        Assert.Equal(("", 5), (await States(), runs));
    }

    async Task<IServiceCollection> AtVersionAsync(int version)
    {
        await Ask($"""DROP TABLE IF EXISTS "Items"; CREATE TABLE "Items" ("Id", "Version") AS VALUES (1, {version})""");
        return Server.AddTo(new ServiceCollection()).AddDbContext<Copies>(options => options.UseNpgsql(Server.Name));
    }

    sealed class Item
    {
        public int Id { get; set; }
        [ConcurrencyCheck] public int Version { get; set; }
    }

    sealed class Copies(DbContextOptions<Copies> options) : DbContext(options)
    {
        public DbSet<Item> Items => Set<Item>();

        public void Apply(int id, int version) => Attach(new Item { Id = id, Version = version - 1 }).Entity.Version++;
    }
}

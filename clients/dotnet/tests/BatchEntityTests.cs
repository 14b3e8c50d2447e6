// The entities that the messages of a batch share, because they share a DbContext.
using System.Globalization;
using IdemInbox;
using Microsoft.EntityFrameworkCore;
using Microsoft.Extensions.DependencyInjection;

namespace Packages;

public class BatchEntityTests(ExtensionEdition edition) : VerdictsBase(edition)
{
    // Returns how often the handler ran, which is more than count if the batch was split.
    async Task<int> HandleAsync<TContext>(Func<TContext> open, int count, Action<TContext, int> work)
        where TContext : DbContext
    {
        var runs = 0;
        await using var services = Server.AddTo(new ServiceCollection()).AddScoped(_ => open())
            .AddIdemInboxConsumer<TContext>(Name, async (context, each, _) =>
            {
                runs++;
                work(context, int.Parse(each.Message.Id, CultureInfo.InvariantCulture));
            }).BuildServiceProvider();
        var results = await services.GetRequiredKeyedService<InboxConsumer>(Name)
            .HandleBatchAsync([.. Enumerable.Range(0, count).Select(id => Message($"{id}"))]);
        Assert.All(results, result => Assert.Equal(new(Verdict.Ack, Outcome.Claimed), result));
        return runs;
    }

    async Task HandleTogetherAsync(params Action<Crates>[] messages)
    {
        await Crates.CreateAsync(Server);
        Assert.Equal(messages.Length, await HandleAsync(
            () => new Crates(Server), messages.Length, (context, id) => messages[id](context)));
    }

    [Fact]
    public async Task An_entity_that_a_repository_holds_is_saved_for_every_message()
    {
        await HandleTogetherAsync([.. Enumerable.Repeat<Action<Crates>>(c => c.Held.Count++, 10)]);
        Assert.Equal(10, await Ask("SELECT count FROM crate"));
    }

    [Fact]
    public async Task A_held_entity_sees_a_direct_update_and_its_new_row_version()
    {
        await HandleTogetherAsync(
            context => context.Held.Count++,
            context => context.Run("UPDATE crate SET count = count + 10"),
            context => context.Held.Count++);
        Assert.Equal(12, await Ask("SELECT count FROM crate"));
    }

    [Fact]
    public Task A_query_sees_what_another_transaction_has_committed() => HandleTogetherAsync(
        context => Assert.Equal(0, context.Load().Count),
        _ =>
        {
            using var other = new Crates(Server);
            other.Run("UPDATE crate SET count = 7");
        },
        context => Assert.Equal(7, context.Load().Count));

    [Fact]
    public async Task Owned_entities_and_JSON_are_refreshed_and_can_be_changed_again()
    {
        await HandleTogetherAsync(
            context => context.Held.Slots.Add(new() { Size = 2 }),
            context => context.Run("""
                UPDATE slot SET size = size + 10;
                UPDATE crate SET "Stickers" = '[{"Text": "first"}]', "Lid" = '{"Text": "new"}'
                """),
            context =>
            {
                Assert.Equal("11 12 first new", $"{context.Load()}");
                context.Held.Stickers[0].Text = "second";
                context.Held.Slots[0].Size = 5;
            },
            context => context.Run("DELETE FROM slot WHERE size = 12"),
            context => Assert.Equal("5 second new", $"{context.Load()}"));
        await using var reader = new Crates(Server);
        Assert.Equal("5 second new", $"{reader.Load()}");
    }

    [Fact]
    public async Task A_message_sees_what_an_earlier_one_appended_to_JSON()
    {
        await Crates.CreateAsync(Server);
        var seen = new int[2];
        await HandleAsync(() => new Crates(Server), 2, (context, number) =>
        {
            seen[number] = context.Load().Stickers.Count;
            context.Run("""UPDATE crate SET "Stickers" = "Stickers" || '{"Text": "new"}' """);
        });
        Assert.Equal([1, 2], seen);
    }

    [Fact]
    public Task An_entity_that_the_batch_added_is_refreshed() => HandleTogetherAsync(
        context => context.Add(new Crate { Id = new(2) }),
        context => context.Run("UPDATE crate SET count = 7"),
        context => Assert.Equal(7, context.Load(2).Count));

    [Fact]
    public async Task A_query_does_not_return_the_blank_values_of_an_attached_entity()
    {
        await Crates.CreateAsync(Server);
        await Ask("""UPDATE crate SET count = 7, "Stickers" = '[]', "Lid" = NULL""");
        var seen = 0;
        await HandleAsync(() => new Crates(Server), 2, (context, number) =>
        {
            if (number == 0)
                context.Attach(new Crate { Id = new(1) });
            else
                seen = context.Load().Count;
        });
        Assert.Equal(7, seen);
    }

    [Fact]
    public async Task A_batch_that_only_inserts_needs_no_privilege_to_read()
    {
        await Crates.CreateAsync(Server);
        Assert.Equal(2, await HandleAsync(() => new UnversionedCrates(Server), 2, (context, number) =>
        {
            context.Run(number == 0 ? "SET LOCAL ROLE pg_write_all_data" : "RESET ROLE");
            context.Add(new Crate { Id = new(2 + number) });
        }));
    }

    [Fact]
    public Task A_deleted_row_is_not_found_and_can_be_added_again() => HandleTogetherAsync(
        context => context.Load(),
        context => context.Run("DELETE FROM crate"),
        context =>
        {
            Assert.Null(context.Find<Crate>(new CrateId(1)));
            context.Add(new Crate { Id = new(1) });
        });

    [Fact]
    public async Task Complex_types_and_relationships_are_refreshed()
    {
        var (id, other) = (await Baskets.CreateAsync(Server), await Baskets.CreateAsync(Server));
        var seen = new List<string>();
        await HandleAsync(() => Baskets.Open(Server), 3, (context, number) =>
        {
            seen.Add($"{context.Load(id)}");
            if (number == 0)
                context.Play(id, "tag, tag, add line, receipt");
            if (number == 1)
                context.Database.ExecuteSql($"""
                    UPDATE "Basket" SET "Address_Town" = 'city', "Box_Size" = 3, "ReceiptId" = NULL,
                        "Extras" = jsonb_build_array(jsonb_build_object('Size', 1))
                    WHERE "Id" = {id};
                    DELETE FROM "BasketLine" WHERE "BasketId" = {id} AND "Title" = 'a';
                    UPDATE "BasketLine" SET "BasketId" = {other}
                    WHERE "BasketId" = {id} AND "Title" = 'b';
                    DELETE FROM "BasketTag" WHERE "TagsId" = (SELECT max("Id") FROM "Tag");
                    UPDATE "Tag" SET "Name" = 'u'
                    """);
        });
        Assert.Equal([Baskets.Unchanged, "note 0 abdtt town 0 0 receipt", "note 0 du city 3 1"], seen);
        Assert.Equal(seen[^1], await Baskets.ShowAsync(Server, id));
        Assert.Equal("note 0 abb town 0 0", await Baskets.ShowAsync(Server, other));
    }

    [Theory]
    [InlineData(false)]
    [InlineData(true)]
    public async Task Each_message_may_attach_its_own_instance_of_a_row(bool clears)
    {
        var id = await Baskets.CreateAsync(Server);
        var runs = await HandleAsync(() => Baskets.Open(Server), 2, (context, number) =>
        {
            if (clears)
                context.ChangeTracker.Clear();
            context.Attach(new Basket { Id = id }).Entity.Total = number + 1;
        });
        Assert.Equal(
            ("note 2 ab town 0 0", clears ? 2 : 4), (await Baskets.ShowAsync(Server, id), runs));
    }

    [Theory]
    [InlineData(false)]
    [InlineData(true)]
    public async Task Tenants_with_their_own_schemas_share_no_entity(bool clears)
    {
        await Crates.CreateAsync(Server);
        await Ask("""
            DROP SCHEMA IF EXISTS branch CASCADE; CREATE SCHEMA branch;
            CREATE TABLE branch.crate AS TABLE crate;
            UPDATE branch.crate SET count = 100
            """);
        var seen = new int[2];
        var runs = await HandleAsync(() => new Crates(Server), 2, (context, number) =>
        {
            if (clears)
                context.ChangeTracker.Clear();
            context.Run($"SET LOCAL search_path = {(number == 0 ? "" : "branch, ")}public");
            seen[number] = context.Load().Count;
        });
        Assert.Equal((0, 100, clears ? 2 : 4), (seen[0], seen[1], runs));
    }

    [Fact]
    public async Task A_held_entity_outlasts_a_message_for_which_row_security_hides_it()
    {
        await HandleTogetherAsync(
            context => context.Held.Count++,
            context => context.Run(
                "ALTER TABLE crate ENABLE ROW LEVEL SECURITY; SET LOCAL ROLE pg_read_all_data"),
            context =>
            {
                context.Run("RESET ROLE");
                context.Held.Count++;
            });
        Assert.Equal(2, await Ask("SELECT count FROM crate"));
    }
}

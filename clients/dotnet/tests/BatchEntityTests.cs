// What the messages of a batch see of each other, because they share a DbContext.
using System.Diagnostics.Metrics;
using System.Globalization;
using IdemInbox;
using Microsoft.EntityFrameworkCore;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Logging;

namespace Packages;

public class BatchEntityTests(ExtensionEdition edition) : VerdictsBase(edition), ILogger<InboxConsumer>
{
    ServiceProvider Register<TContext>(Func<TContext> open, Action<TContext, int> work)
        where TContext : DbContext =>
        Server.AddTo(new ServiceCollection()).AddScoped(_ => open()).AddSingleton<ILogger<InboxConsumer>>(this)
            .AddIdemInboxConsumer<TContext>(Name,
                async (context, each, _) => work(context, int.Parse(each.Message.Id, CultureInfo.InvariantCulture)),
                (_, options) => (options.Attempts, options.Pause) = (1, TimeSpan.Zero))
            .BuildServiceProvider();

    Task<IReadOnlyList<InboxResult>> DeliverAsync(ServiceProvider services, int first, int count) =>
        services.GetRequiredKeyedService<InboxConsumer>(Name)
            .HandleBatchAsync([.. Enumerable.Range(first, count).Select(id => Message($"{id}"))]);

    // Returns how often the handler ran, which is more than count if the batch was split.
    async Task<int> HandleAsync<TContext>(Func<TContext> open, int count, Action<TContext, int> work)
        where TContext : DbContext
    {
        var runs = 0;
        await using var services = Register(open, (context, number) =>
        {
            runs++;
            work(context, number);
        });
        Assert.All(await DeliverAsync(services, 0, count),
            result => Assert.Equal(new(Verdict.Ack, Outcome.Claimed), result));
        return runs;
    }

    async Task<int> HandleAsync(params Action<Crates>[] messages)
    {
        await Crates.CreateAsync(Server);
        return await HandleAsync(() => new Crates(Server), messages.Length, (context, id) => messages[id](context));
    }

    async Task HandleTogetherAsync(params Action<Crates>[] messages) =>
        Assert.Equal(messages.Length, await HandleAsync(messages));

    [Fact]
    public async Task An_entity_that_a_repository_holds_is_saved_for_every_message()
    {
        var outcomes = new List<object?>();
        using var meters = new MeterListener();
        meters.InstrumentPublished = (instrument, _) =>
        {
            if (instrument.Name == "idem_inbox.messages")
                meters.EnableMeasurementEvents(instrument);
        };
        meters.SetMeasurementEventCallback<long>((_, _, tags, _) =>
        {
            if (Name.Equals(tags[0].Value))
                outcomes.Add(tags[1].Value);
        });
        meters.Start();

        await Crates.CreateAsync(Server);
        var runs = 0;
        await using var services = Register(() => new Crates(Server), (context, _) =>
        {
            runs++;
            context.Held.Count++;
        });
        await DeliverAsync(services, 0, 10);
        await DeliverAsync(services, 10, 10);
        Assert.Equal((20, 22), (await Ask("SELECT count FROM crate"), runs));
        Assert.Equal(Enumerable.Repeat("Claimed", 20), outcomes);
        Assert.Equal(LogLevel.Information, Assert.Single(Logged).Level);
    }

    [Fact]
    public async Task Single_messages_fail_alone_but_wait_for_an_absent_database_only_once()
    {
        await Crates.CreateAsync(Server);
        var (isAway, timeouts) = (false, 0);
        await using var services = Register(
            () => isAway ? throw new TimeoutException($"{++timeouts}") : new Crates(Server),
            (context, number) => context.Held.Count += number == 2 ? throw new RetryLaterException() : 1);
        Assert.Equal([Verdict.Ack, Verdict.Ack, Verdict.Retry, Verdict.Ack],
            (await DeliverAsync(services, 0, 4)).Select(result => result.Verdict));

        isAway = true;
        Assert.All(await DeliverAsync(services, 4, 3),
            result => Assert.Equal((Verdict.Retry, "1"), (result.Verdict, result.Error?.Message)));
    }

    [Theory]
    [InlineData("line")]
    [InlineData("tag")]
    [InlineData("address")]
    [InlineData("town")]
    [InlineData("box")]
    [InlineData("extra")]
    public async Task Any_mapped_part_of_a_held_entity_is_saved(string part)
    {
        var id = await Baskets.CreateAsync(Server);
        var (held, expected) = (new Dictionary<Baskets, Basket>(), "");
        await HandleAsync(() => Baskets.Open(Server), 2, (context, number) =>
        {
            var basket = held[context] = held.GetValueOrDefault(context) ?? context.Load(id);
            Action change = part switch
            {
                "line" => () => basket.Lines.RemoveAt(0),
                "tag" => () => basket.Tags.Add(new() { Name = "t" }),
                "address" => () => basket.Address = new() { Town = "city" },
                "town" => () => basket.Address.Town = "city",
                "box" => () => basket.Box.Size++,
                _ => () => basket.Extras.Add(new()),
            };
            if (number == 1)
                change();
            expected = $"{basket}";
        });
        Assert.NotEqual(Baskets.Unchanged, expected);
        Assert.Equal(expected, await Baskets.ShowAsync(Server, id));
    }

    [Fact]
    public async Task A_held_entity_is_saved_after_many_others_were_tracked()
    {
        await HandleAsync(
            context => context.Held.Count++,
            context => context.AddRange(Enumerable.Range(2, 101).Select(id => new Crate { Id = new(id) })),
            context => context.Held.Count++,
            _ => { });
        Assert.Equal(2L, await Ask("SELECT sum(count) FROM crate"));
    }

    [Fact]
    public async Task A_held_entity_can_be_removed()
    {
        Assert.Equal(4, await HandleAsync(context => context.Held.Count++, context => context.Remove(context.Held)));
        Assert.Equal(0L, await Ask("SELECT count(*) FROM crate"));
        Assert.Contains("Crate", Assert.Single(Logged).Text);
    }

    [Fact]
    public async Task A_held_entity_sees_a_direct_update_and_its_new_row_version()
    {
        await HandleAsync(
            context => context.Held.Count++,
            context => context.Run("UPDATE crate SET count = count + 10"),
            context => context.Held.Count++);
        Assert.Equal(12, await Ask("SELECT count FROM crate"));
    }

    [Fact]
    public Task A_query_sees_what_another_transaction_has_committed() => HandleTogetherAsync(
        context => Assert.Equal(0, context.Load().Count),
        _ => Server.AskAsync("UPDATE crate SET count = 7").Wait(),
        context => Assert.Equal(7, context.Load().Count));

    [Fact]
    public async Task Owned_entities_and_JSON_are_current_and_can_be_changed_again()
    {
        await HandleAsync(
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
    public Task An_entity_that_the_batch_added_is_current() => HandleTogetherAsync(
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
    public async Task Complex_types_and_relationships_are_current()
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

    [Fact]
    public async Task Each_message_may_attach_its_own_instance_of_a_row()
    {
        var id = await Baskets.CreateAsync(Server);
        var runs = await HandleAsync(() => Baskets.Open(Server), 2,
            (context, number) => context.Attach(new Basket { Id = id }).Entity.Total = number + 1);
        Assert.Equal(("note 2 ab town 0 0", 2), (await Baskets.ShowAsync(Server, id), runs));
    }

    [Fact]
    public async Task Tenants_with_their_own_schemas_share_no_entity()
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
            context.Run($"SET LOCAL search_path = {(number == 0 ? "" : "branch, ")}public");
            seen[number] = context.Load().Count;
        });
        Assert.Equal((0, 100, 2), (seen[0], seen[1], runs));
    }

    [Fact]
    public async Task A_held_entity_outlasts_a_message_for_which_row_security_hides_it()
    {
        await HandleAsync(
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

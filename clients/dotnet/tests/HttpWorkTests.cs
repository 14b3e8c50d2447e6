// What an endpoint with an Idempotency-Key saves and sends for its handler.
using System.Collections.Concurrent;
using IdemInbox;
using Microsoft.AspNetCore.Builder;
using Microsoft.AspNetCore.Http;
using Microsoft.EntityFrameworkCore;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Logging;

namespace Packages;

public sealed class HttpWorkTests(PortableEdition edition) : EditionTests(edition), ILoggerProvider, ILogger, IAsyncDisposable
{
    static readonly HttpClient Http = new(new SocketsHttpHandler { UseProxy = false });

    readonly ConcurrentQueue<string> warnings = [];
    WebApplication app = null!;

    async Task StartAsync(Delegate handler, Action<IdempotencyKeyOptions>? configure = null, Action<IdemInboxOptions>? shared = null)
    {
        var builder = WebApplication.CreateSlimBuilder();
        builder.Logging.ClearProviders().AddProvider(this);
        Server.AddTo(builder.Services).AddIdemInbox(shared).AddScoped(_ => Baskets.Open(Server))
            .AddScoped(_ => new Shelves(Server.Name))
            .AddScoped(_ => new Crates(Server)).AddScoped(_ => new UnversionedCrates(Server));
        app = builder.Build();
        app.Urls.Add("http://127.0.0.1:0");
        app.MapPost("/", handler).RequireIdempotencyKey(configure + (options => (options.Consumer, options.Caller) = (Name, _ => "caller")));
        await app.StartAsync();
    }

    static void ByRow(IdempotencyKeyOptions options) =>
        options.UnsavedChanges = UnsavedChanges.AutoByRow;

    async Task<int> PostAsync(string key = "k")
    {
        using var response = await Http.SendAsync(new(HttpMethod.Post, app.Urls.Single()) { Headers = { { "Idempotency-Key", key } } });
        return (int)response.StatusCode;
    }

    async Task ExpectRefusalAsync(string entities)
    {
        Assert.Equal((500, 500), (await PostAsync(), await PostAsync()));
        Assert.Contains($"{Name} left changes to {entities}", warnings.Last());
    }

    // On the default, a request that would drop changes fails instead.
    async Task ExpectAsync(
        string plan, string expected, string dropped, Action<IdempotencyKeyOptions>? configure = null,
        string assigned = "")
    {
        var id = await Baskets.CreateAsync(Server);
        await StartAsync((Baskets context) => context.Play(id, plan), configure);
        if (configure == null && dropped != "")
        {
            await ExpectRefusalAsync(dropped);
            Assert.Equal(Baskets.Unchanged, await Baskets.ShowAsync(Server, id));
            return;
        }
        Assert.True(await PostAsync() == 200, string.Join('\n', warnings));
        Assert.Equal(200, await PostAsync());
        Assert.Equal(expected, await Baskets.ShowAsync(Server, id));
        string[] starts = [
            .. dropped == "" ? [] : new[] { $"{Name} left changes to {dropped} that were not saved" },
            .. assigned == "" ? [] : new[] { $"{Name} assigned to {assigned} without" }];
        Assert.Equal(starts, warnings, (start, warning) => warning.StartsWith(start, StringComparison.Ordinal));
    }

    [Theory]
    [InlineData("total, update", "note 2 ab town 0 0", "")]
    [InlineData("add line", "note 0 abd town 0 0", "")]
    [InlineData("total, add, save", "note 2 abc town 0 0", "")]
    [InlineData("total, save, add, add line, receipt", "note 2 abcd town 0 0 receipt", "")]
    [InlineData("tag, save, rename tag, tag", "note 0 abtt town 0 0", "Tag")]
    [InlineData("tag, save, untag", Baskets.Unchanged, "")]
    [InlineData("save, remove", "note 0 b town 0 0", "")]
    [InlineData("save, remove line", "note 0 b town 0 0", "")]
    [InlineData("save, reload, remove line", "note 0 b town 0 0", "")]
    [InlineData("save, total, update", "note 2 ab town 0 0", "")]
    [InlineData("total, save, note, id", "note 2 ab town 0 0", "Basket")]
    [InlineData("save, note, detect, add", "note 0 abc town 0 0", "Basket")]
    [InlineData("save, note, extra, receipt", "note 0 ab town 0 0 receipt", "Basket")]
    [InlineData("save, parts, extra, add", "note 0 abc town 0 0", "Basket, Place")]
    [InlineData("save, address, add", "note 0 abc town 0 0", "Basket")]
    [InlineData("add, save, break cycles", "note 0 abc town 0 0", "BasketLine")]
    [InlineData("save, reload, break cycles", Baskets.Unchanged, "BasketLine")]
    [InlineData("save, hide lines", Baskets.Unchanged, "Basket")]
    [InlineData("save, reload, filter lines", Baskets.Unchanged, "Basket")]
    [InlineData("total, update, remove, add invalid, save fails", Baskets.Unchanged, "Basket, BasketLine")]
    [InlineData("add invalid, save fails, add", "note 0 abc town 0 0", "BasketLine")]
    [InlineData("add, save and keep", "note 0 abc town 0 0", "")]
    [InlineData("begin, total, add, roll back", Baskets.Unchanged, "")]
    public async Task Only_assignments_after_a_save_and_failed_saves_are_not_saved(string plan, string expected, string dropped)
    {
        await ExpectAsync(plan, expected, dropped);
        if (dropped == "")
            return;
        await app.DisposeAsync();
        warnings.Clear();
        await ExpectAsync(plan, expected, dropped, ByRow);
    }

    [Theory]
    [InlineData("total", "note 2 ab town 0 0", "", "Basket")]
    [InlineData("address", "note 0 ab new 0 0", "", "Place")]
    [InlineData("bulk, total, total", "note 2 ab town 0 0", "Basket", "")]
    [InlineData("raw, total, total", "note 2 ab town 0 0", "Basket", "")]
    [InlineData("npgsql, total, total", "note 2 ab town 0 0", "Basket", "")]
    [InlineData("note, detect, bulk", "note 2 ab town 0 0", "Basket", "")]
    [InlineData("bulk, reload, note", "note 2 ab town 0 0", "Basket", "")]
    [InlineData("bulk, parts, extra", "note 2 ab town 0 0", "Basket, Place", "")]
    [InlineData("bulk, address", "note 2 ab town 0 0", "Basket", "")]
    [InlineData("bulk, note, add, add line", "note 2 abcd town 0 0", "Basket", "")]
    [InlineData("bulk, note, update", "new 0 ab town 0 0", "", "")]
    [InlineData("begin, bulk, commit, note", "note 2 ab town 0 0", "Basket", "")]
    [InlineData("begin, bulk, roll back, note", "new 0 ab town 0 0", "", "Basket")]
    [InlineData("bulk lines, total", "note 2 bx town 0 0", "", "Basket")]
    [InlineData("bulk lines, rename first, rename second", "note 0 xz town 0 0", "BasketLine", "BasketLine")]
    [InlineData("bulk delete, rename first", "note 0 b town 0 0", "BasketLine", "")]
    [InlineData("insert line, reload, rename first", "note 0 aby town 0 0", "", "BasketLine")]
    public Task With_AutoByRow_an_assignment_is_saved_unless_the_request_updated_its_row(
        string plan, string expected, string dropped, string assigned) =>
        ExpectAsync(plan, expected, dropped, ByRow, assigned);

    [Theory]
    [InlineData("total", "note 2 ab town 0 0", "", "Basket")]
    [InlineData("bulk, note", "new 2 ab town 0 0", "", "Basket")]
    [InlineData("note, detect, bulk", "new 2 ab town 0 0", "", "Basket")]
    [InlineData("bulk, reload, note", "new 2 ab town 0 0", "", "Basket")]
    [InlineData("bulk, total, total", Baskets.Unchanged, "Basket", "")]
    [InlineData("bulk, reload, total", Baskets.Unchanged, "Basket", "")]
    [InlineData("npgsql, total, total, note", Baskets.Unchanged, "Basket", "")]
    [InlineData("bulk, parts, extra", "note 2 ab new 1 1", "", "Basket, Place")]
    [InlineData("bulk, address", "note 2 ab new 0 0", "", "Place")]
    [InlineData("bulk, remove line, receipt", "note 2 b town 0 0 receipt", "", "Basket")]
    [InlineData("raw parts, parts, extra, note", Baskets.Unchanged, "Basket, Place", "")]
    [InlineData("raw parts, address", Baskets.Unchanged, "Basket", "")]
    [InlineData("begin, bulk, roll back, total", "note 2 ab town 0 0", "", "Basket")]
    [InlineData("bulk delete, rename first", Baskets.Unchanged, "BasketLine", "")]
    public Task Without_a_save_an_assignment_is_saved_unless_the_request_changed_its_column(
        string plan, string expected, string dropped, string assigned) =>
        ExpectAsync(plan, expected, dropped, assigned: assigned);

    [Theory]
    [InlineData("bulk")]
    [InlineData("raw")]
    public async Task An_increment_is_noticed_although_another_request_cancels_it_out(string step)
    {
        var id = await Baskets.CreateAsync(Server);
        await StartAsync(async (Baskets context) =>
        {
            context.Load(id);
            await Server.AskAsync($"""UPDATE "Basket" SET "Total" = -2 WHERE "Id" = {id}""");
            context.Play(id, $"{step}, total, note");
        });
        Assert.Equal(500, await PostAsync());
        Assert.Equal("note -2 ab town 0 0", await Baskets.ShowAsync(Server, id));
    }

    [Theory]
    [InlineData("count = 1", false, "5 new new")]
    [InlineData("count = 1", true, null)]
    [InlineData(""" "Lid" = '{"Text": "sql"}' """, false, null)]
    [InlineData(""" "Lid" = NULL """, false, null)]
    [InlineData(""" "Stickers" = '[{"Text": "sql"}]' || "Stickers" """, false, null)]
    public async Task JSON_counts_as_one_column_and_a_row_version_as_all(
        string update, bool versioned, string? expected)
    {
        await Crates.CreateAsync(Server);
        await using var original = new Crates(Server);
        var before = $"{original.Load()}";
        void Assign(Crates context)
        {
            var crate = context.Load();
            context.Run($"UPDATE crate SET {update}; UPDATE slot SET size = 1");
            (crate.Slots[0].Size, crate.Stickers[0].Text, crate.Lid!.Text) = (5, "new", "new");
        }
        await StartAsync(versioned ? (Delegate)Assign : (UnversionedCrates each) => Assign(each));
        Assert.Equal(expected == null ? 500 : 200, await PostAsync());
        await using var reader = new Crates(Server);
        Assert.Equal(expected ?? before, $"{reader.Load()}");
    }

    [Fact]
    public async Task Optional_parts_of_an_updated_row_can_be_set()
    {
        await Crates.CreateAsync(Server);
        await Server.AskAsync("UPDATE crate SET size = 1");
        await StartAsync((UnversionedCrates context) =>
        {
            var crate = context.Load();
            (crate.Padding, crate.Lid) = (new() { Size = 2 }, new() { Text = "new" });
            context.ChangeTracker.DetectChanges();
            context.Run("UPDATE crate SET count = 1, size = NULL");
        });
        Assert.True(await PostAsync() == 200, string.Join('\n', warnings));
        await using var reader = new Crates(Server);
        var saved = reader.Load();
        Assert.Equal((2, null, "new"), (saved.Padding?.Size, saved.Pocket, saved.Lid?.Text));
    }

    [Fact]
    public async Task Concurrent_requests_do_not_overwrite_their_own_updates()
    {
        var id = await Baskets.CreateAsync(Server);
        await StartAsync(async (Baskets context) =>
        {
            var rows = context.Set<Basket>().Where(row => row.Id == id);
            var basket = await rows.SingleAsync();
            await rows.ExecuteUpdateAsync(set => set.SetProperty(row => row.Total, row => row.Total + 2));
            return basket.Total += 2;
        }, ByRow);
        // In this edition, any contended lock can cause a 409.
        await Parallel.ForAsync(0, 100, new ParallelOptions { MaxDegreeOfParallelism = 10 },
            async (request, _) => await Wait.UntilAsync(async () => await PostAsync($"{request}") != 409));
        Assert.Equal("note 200 ab town 0 0", await Baskets.ShowAsync(Server, id));
    }

    // The two updates leave the column as it was loaded, so only the statement shows that the entity is stale.
    [Theory]
    [InlineData(false)]
    [InlineData(true)]
    public async Task An_increment_does_not_undo_a_concurrent_decrement(bool inComplexType)
    {
        var id = await Baskets.CreateAsync(Server);
        await StartAsync(async (Baskets context) =>
        {
            var rows = context.Set<Basket>().Where(row => row.Id == id);
            var basket = await rows.SingleAsync();
            await Server.AskAsync($"""UPDATE "Basket" SET "{(inComplexType ? "Box_Size" : "Total")}" = -2 WHERE "Id" = {id}""");
            await (inComplexType
                ? rows.ExecuteUpdateAsync(set => set.SetProperty(row => row.Box.Size, row => row.Box.Size + 2))
                : rows.ExecuteUpdateAsync(set => set.SetProperty(row => row.Total, row => row.Total + 2)));
            basket.Note = "saved";
            return inComplexType ? basket.Box.Size += 2 : basket.Total += 2;
        });
        await ExpectRefusalAsync("Basket");
        Assert.StartsWith("note ", await Baskets.ShowAsync(Server, id));
    }

    [Fact]
    public async Task A_row_that_another_transaction_updated_meanwhile_is_saved()
    {
        var id = await Baskets.CreateAsync(Server);
        await StartAsync(async (Baskets context) =>
        {
            context.Play(id, "bulk lines, rename second");
            await Server.AskAsync(
                $"""UPDATE "BasketLine" SET "Title" = 'c' WHERE "BasketId" = {id} AND "Title" = 'b' """);
        });
        Assert.Equal(200, await PostAsync());
        Assert.Equal("note 0 xz town 0 0", await Baskets.ShowAsync(Server, id));
    }

    [Fact]
    public async Task A_saved_assignment_warns_once_and_names_the_options()
    {
        var id = await Baskets.CreateAsync(Server);
        await StartAsync((Baskets context) => context.Play(id, "total"));
        Assert.Equal((200, 200), (await PostAsync("a"), await PostAsync("b")));
        Assert.Equal("note 4 ab town 0 0", await Baskets.ShowAsync(Server, id));
        Assert.Matches("UnsavedChanges to Save .* Discard", Assert.Single(warnings));
    }

    [Theory]
    [InlineData(UnsavedChanges.AutoByRow, "old new")]
    [InlineData(UnsavedChanges.Auto, "new new")]
    public async Task An_updated_row_is_found_in_a_partition_by_a_converted_key_and_for_its_JSON(
        UnsavedChanges policy, string expected)
    {
        await Server.AskAsync("""
            DROP SCHEMA IF EXISTS "Odd.shop" CASCADE;
            CREATE SCHEMA "Odd.shop";
            CREATE TABLE "Odd.shop".shelf ("Day" text, "Number" int, "Label" jsonb) PARTITION BY LIST ("Day");
            CREATE TABLE "Odd.shop".every_day PARTITION OF "Odd.shop".shelf DEFAULT;
            INSERT INTO "Odd.shop".shelf SELECT 'Monday', n, '{"Text": "old"}' FROM generate_series(1, 2) n
            """);
        await StartAsync((Shelves context) =>
        {
            var shelves = context.Set<Shelves.Shelf>().ToList();
            context.Database.ExecuteSql($"""UPDATE "Odd.shop".shelf SET "Number" = 1 WHERE "Number" = 1""");
            shelves.ForEach(shelf => shelf.Label.Text = "new");
        }, options => options.UnsavedChanges = policy);
        Assert.True(await PostAsync() == 200, string.Join('\n', warnings));
        Assert.Equal(expected, await Server.AskAsync(
            """SELECT string_agg("Label" ->> 'Text', ' ' ORDER BY "Number") FROM "Odd.shop".shelf"""));
    }

    [Fact]
    public Task An_explicit_Save_also_saves_an_updated_row_and_does_not_warn() => ExpectAsync(
        "bulk, note", "new 2 ab town 0 0", "", options => options.UnsavedChanges = UnsavedChanges.Save);

    [Fact]
    public Task The_option_can_save_everything() =>
        ExpectAsync("save, total", "note 2 ab town 0 0", "", options => options.UnsavedChanges = UnsavedChanges.Save);

    [Fact]
    public Task The_option_can_save_nothing() =>
        ExpectAsync("total, add", Baskets.Unchanged, "Basket, BasketLine", options => options.UnsavedChanges = UnsavedChanges.Discard);

    [Fact]
    public async Task The_attribute_sets_the_option()
    {
        var id = await Baskets.CreateAsync(Server);
        await StartAsync([RequireIdempotencyKey(UnsavedChanges = UnsavedChanges.Discard)] (Baskets context) => context.Play(id, "total"));
        Assert.Equal((200, Baskets.Unchanged), (await PostAsync(), await Baskets.ShowAsync(Server, id)));
    }

    [Theory]
    [InlineData(true)]
    [InlineData(false)]
    public async Task Messages_commit_with_the_response_and_are_then_published(bool withContext)
    {
        var (status, brokerIsUp, published) = (500, true, new List<string>());
        async Task Send(HttpContext http)
        {
            await http.GetInboxOutbox().SendAsync($"{http.Request.Headers["Idempotency-Key"]}", "body"u8.ToArray());
            http.Response.StatusCode = status;
        }
        async Task Publish(UnsentMessage message, CancellationToken _) => published.Add(brokerIsUp ? message.Destination : throw new IOException());
        await StartAsync(withContext ? (HttpContext http, Baskets _) => Send(http) : (Delegate)Send, options => options.Publisher = _ => Publish);

        Assert.Equal(500, await PostAsync("rolled-back"));
        status = 201;
        Assert.Equal((201, 201), (await PostAsync("sent"), await PostAsync("sent")));
        Assert.Empty(warnings);
        brokerIsUp = false;
        Assert.Equal((201, 201), (await PostAsync("retried"), await PostAsync("swept")));
        Assert.Equal(2, warnings.Count(warning => warning.Contains("was not published")));
        brokerIsUp = true;
        Assert.Equal(201, await PostAsync("retried"));
        await Server.AskAsync($"SELECT {Edition.Quoted}.idem_age('1 min')");
        await Client.SweepAsync(Name, Publish, TimeSpan.Zero);
        Assert.Equal(["sent", "retried", "swept"], published);
    }

    [Fact]
    public async Task A_publisher_that_hangs_does_not_hold_the_response()
    {
        await StartAsync((HttpContext http, Baskets _) => http.GetInboxOutbox().SendAsync("topic", "body"u8.ToArray()),
            options => options.Publisher = _ => (_, _) => new TaskCompletionSource().Task,
            options => options.PublishTimeout = TimeSpan.FromMilliseconds(1));
        Assert.Equal(200, await PostAsync());
        Assert.Contains("was not published", Assert.Single(warnings));
    }

    [Fact]
    public async Task A_publisher_that_returns_a_value_has_its_message_parked()
    {
        await StartAsync((HttpContext http, Baskets _) => http.GetInboxOutbox().SendAsync("topic", "body"u8.ToArray()),
            options => options.Publisher = _ => (_, _) =>
                Task.Delay(200, CancellationToken.None).ContinueWith(_ => 503, TaskScheduler.Default));
        Assert.Equal(200, await PostAsync());
        Assert.Contains("return nothing", $"{await Server.AskAsync(
            $"SELECT error FROM {Edition.Quoted}.idem_attention WHERE consumer = '{Name}' AND state = 'parked'")}");
    }

    public ValueTask DisposeAsync() => app.DisposeAsync();

    void IDisposable.Dispose()
    {
    }

    ILogger ILoggerProvider.CreateLogger(string categoryName) => categoryName.StartsWith("Microsoft.EntityFrameworkCore", StringComparison.Ordinal)
        ? Microsoft.Extensions.Logging.Abstractions.NullLogger.Instance : this;

    IDisposable? ILogger.BeginScope<TState>(TState state) => null;

    bool ILogger.IsEnabled(LogLevel logLevel) => logLevel >= LogLevel.Warning;

    void ILogger.Log<TState>(LogLevel logLevel, EventId eventId, TState state, Exception? exception, Func<TState, Exception?, string> formatter)
    {
        if (logLevel >= LogLevel.Warning)
            warnings.Enqueue(formatter(state, exception) + exception);
    }
}

public class Shelves(string name) : DbContext(new DbContextOptionsBuilder().UseNpgsql(name).Options)
{
    public class Shelf
    {
        public DayOfWeek Day { get; set; }
        public int Number { get; set; }
        public Label Label { get; set; } = new();
    }

    public class Label
    {
        public string Text { get; set; } = "";
    }

    protected override void OnModelCreating(ModelBuilder modelBuilder)
    {
        var shelf = modelBuilder.Entity<Shelf>().ToTable("shelf", "Odd.shop");
        shelf.HasKey(entity => new { entity.Day, entity.Number });
        shelf.Property(entity => entity.Day).HasConversion<string>();
        shelf.OwnsOne(entity => entity.Label).ToJson();
        modelBuilder.Entity<Receipt>().ToTable("missing", "nowhere");
    }
}

// Follows docs/packages/dotnet.md, with RabbitMQ and a mock email provider.
using System.Collections.Concurrent;
using System.Diagnostics;
using System.Net;
using System.Net.Http.Json;
using System.Runtime.CompilerServices;
using System.Text.RegularExpressions;
using IdemInbox;
using Microsoft.AspNetCore.Builder;
using Microsoft.AspNetCore.Http;
using Microsoft.Extensions.Logging;
using static Packages.GuideService;

namespace Packages;

public sealed class GuideTests : IAsyncLifetime
{
    static readonly string Listing = Example("attention");

    readonly ConcurrentQueue<string> calls = [];

    // Recipients, by idempotency key.
    readonly ConcurrentDictionary<string, string> emails = [];

    // The provider answers the recipient "slow" only after this.
    readonly TaskCompletionSource slowAnswer = new(TaskCreationOptions.RunContinuationsAsynchronously);

    TestQueue orders = null!, events = null!;
    WebApplication provider = null!;
    volatile bool isProviderDown;

    public static string Example(string name, string page = "docs/packages/dotnet.md")
    {
        using var perl = Process.Start(
            new ProcessStartInfo("perl", [InTree("test/support/example"), page, name]) { RedirectStandardOutput = true })!;
        return perl.StandardOutput.ReadToEnd();
    }

    public static string InTree(string path, [CallerFilePath] string here = "") => Path.Combine(Path.GetDirectoryName(here)!, "../../..", path);

    public async ValueTask InitializeAsync()
    {
        HttpClient.DefaultProxy = new WebProxy();
        var builder = WebApplication.CreateSlimBuilder(["--urls=http://127.0.0.1:0"]);
        builder.Logging.ClearProviders();
        provider = builder.Build();
        provider.MapPost("/", AnswerAsync);
        provider.MapGet("/login", () => "Please log in.");
        await provider.StartAsync();
    }

    public async ValueTask DisposeAsync()
    {
        slowAnswer.TrySetResult();
        await provider.DisposeAsync();
        foreach (var queue in new[] { orders, events }.OfType<TestQueue>())
            await queue.DisposeAsync();
    }

    [Theory]
    [InlineData(InboxEdition.Extension)]
    [InlineData(InboxEdition.Portable)]
    public async Task An_order_is_saved_and_confirmed_once_and_the_pages_test_passes(InboxEdition edition)
    {
        await using var service = await StartAsync(edition);
        await OrderAsync(42, "fine");
        await OrderAsync(42, "fine");
        await OrderAsync(43, "last");
        await Wait.UntilAsync(async () => emails.Count == 2 && await IsIdleAsync());
        Assert.Equal("42\n43", await ReservationsAsync());
        Assert.Equal(["fine", "last"], calls.Order());
        Assert.Equal((2u, 0u, 0u), await events.CountAsync());
        using var http = new HttpClient();
        Assert.Equal("Healthy Healthy", $"{await http.GetStringAsync($"{service.Url}/ready")} {await http.GetStringAsync($"{service.Url}/alive")}");
        await service.DisposeAsync();

        Environment.SetEnvironmentVariable("ConnectionStrings__Test", Settings);
        var test = service.Program.CreateInstance("ReserverTests")!;
        await (Task)test.GetType().GetMethod("An_order_is_reserved_and_confirmed_once")!.Invoke(test, null)!;
    }

    [Fact]
    public async Task A_body_that_is_no_order_is_parked_and_can_be_dismissed()
    {
        await using var service = await StartAsync();
        string[] bad = ["not JSON", "", "null", "{\"id\":", "{}", "42", """{"id": 1, "title": null, "email": "fine"}"""];
        foreach (var body in bad)
            await orders.PublishAsync($"order {body}".Trim(), body);
        await UntilAttentionAsync(@"\|letter\|parked\|.*The body is not an order", bad.Length);
        foreach (var body in bad)
            await SettleAsync($"order {body}".Trim(), "letter", "dismiss");
        Assert.Equal(("", ""), (await AskAsync(Listing), await ReservationsAsync()));
    }

    [Fact]
    public async Task Each_email_goes_out_once_or_is_parked()
    {
        await using var service = await StartAsync();
        string[] recipients = ["fine", "unavailable", "conflict", "redirected", "unanswered", "rejected", "rejected once"];
        foreach (var email in recipients)
            await OrderAsync(Array.IndexOf(recipients, email), email);
        await UntilAttentionAsync(@"\|unsent\|parked\|InvalidMessageException: no such mailbox.*\|rejected", 2);
        await Wait.UntilAsync(async () => await events.CountAsync() == (7, 0, 0));
        await SettleAsync("order-5", "unsent", "skip");
        await SettleAsync("order-6", "unsent", "replay");
        await Wait.UntilAsync(IsIdleAsync);

        Assert.Equal(recipients.Except(["rejected"]).Order(), emails.Values.Order());
        Assert.Equal([1, 2, 2, 2, 2, 1, 2], recipients.Select(email => calls.Count(each => each == email)));
        Assert.Equal("0\n1\n2\n3\n4\n5\n6", await ReservationsAsync());
    }

    [Fact]
    public async Task A_slow_provider_holds_up_no_order()
    {
        await using var service = await StartAsync(edit: source => source.Replace("options.Maintain", "options.Slots = 1; options.Maintain"));
        for (var order = 0; order < 3; order++)
            await OrderAsync(order, "slow");
        await Wait.UntilAsync(async () => await events.CountAsync() == (3, 0, 0));
        Assert.Equal(("0\n1\n2", 0), (await ReservationsAsync(), emails.Count));
        slowAnswer.SetResult();
        await Wait.UntilAsync(IsIdleAsync);
        Assert.Equal(["slow", "slow", "slow"], calls);
    }

    [Fact]
    public async Task An_event_without_a_queue_holds_back_its_email_until_it_is_skipped()
    {
        await using var service = await StartAsync();
        await events.DeleteAsync();
        await OrderAsync(1, "fine");
        await Wait.UntilAsync(async () => await AskAsync("SELECT count(*) FROM inbox.idem_outbox WHERE failures > 1") == "1");
        await AdministerAsync("SELECT inbox.idem_age('25 hours')");
        await UntilAttentionAsync(@"\|unsent\|parked\|", 1);
        Assert.Empty(calls);
        await SettleAsync("order-1", "unsent", "skip");
        await Wait.UntilAsync(IsIdleAsync);
        Assert.Equal(["fine"], calls);
    }

    [Fact]
    public async Task Without_mandatory_an_event_needs_no_queue()
    {
        await using var service = await StartAsync(edit: source => source.Replace("\"orders\")", "\"orders\", mandatory: false)"));
        await events.DeleteAsync();
        await OrderAsync(1, "fine");
        await Wait.UntilAsync(async () => emails.Count == 1 && await IsIdleAsync());
    }

    [Fact]
    public async Task An_effect_that_returns_the_response_is_parked()
    {
        await using var service = await StartAsync(edit: source => Regex.Replace(source, @"public async (Task PerformAsync.*)[\s\S]*", """
            public $1 => clients.CreateClient("mail").PostAsJsonAsync(settings["MAIL_URL"], new { to = "unavailable" }); }
            """));
        await OrderAsync(1, "unavailable");
        await UntilAttentionAsync(@"\|attempt 1\|(?!retrying).*return", 1);
        Assert.Single(calls);
    }

    [Fact]
    public async Task After_an_outage_each_order_and_email_is_settled_as_the_table_says()
    {
        await using var service = await StartAsync();
        isProviderDown = true;
        await OrderAsync(1, "unanswered");
        await OrderAsync(2, "fine");
        await UntilAttentionAsync(@"\|attempt \d+\|retrying\|.*\|(unanswered|fine)", 2);
        await AdministerAsync("""ALTER TABLE "Reservations" ADD CONSTRAINT broken CHECK (false) NOT VALID""");
        await OrderAsync(3, "late");
        await UntilAttentionAsync(@"\|letter\|retrying\|", 1);
        await orders.PublishAsync("order-2", "other content");
        await UntilAttentionAsync(@"\|mismatch ", 1);

        await AdministerAsync("SELECT inbox.idem_age('25 hours')");
        await UntilAttentionAsync(@"\|letter\|parked\|", 1);
        await UntilAttentionAsync(@"\|attempt \d+\|\|", 2);
        isProviderDown = false;
        await AdministerAsync("""ALTER TABLE "Reservations" DROP CONSTRAINT broken""");
        var entries = await AskAsync(Listing);
        foreach (var (id, entry) in Regex.Matches(entries, @"^(\S+)\|(attempt \d+|mismatch \w+)\|", RegexOptions.Multiline)
            .Select(row => (row.Groups[1].Value, row.Groups[2].Value)))
            await SettleAsync(id, entry, id == "order-2" ? "dismiss" : emails.ContainsKey(id["effect:".Length..]) ? "done" : "redo");
        Assert.Equal("t", await AskAsync(Example("replay")));

        await Wait.UntilAsync(async () => emails.Count == 3 && await IsIdleAsync());
        Assert.Equal(["fine", "late", "unanswered"], emails.Values.Order());
        Assert.Equal(("", "1\n2\n3"), (await AskAsync(Listing), await ReservationsAsync()));
    }

    [Fact]
    public async Task With_the_option_for_UUIDs_letter_case_does_not_repeat_an_order()
    {
        var option = Regex.Match(File.ReadAllText(InTree("docs/packages/dotnet.md")), "`(options.FindId = .*?)`").Groups[1].Value;
        await using var service = await StartAsync(edit: source => source.Replace("options.Maintain", $"{option} options.Slots = 1; options.Maintain"));
        await OrderAsync(1, "fine", "0199c82c-c000-7000-8000-00000000000a");
        await OrderAsync(1, "fine", "0199C82C-C000-7000-8000-00000000000A");
        await OrderAsync(2, "last", $"{Guid.NewGuid()}");
        await Wait.UntilAsync(async () => emails.Values.Contains("last") && await IsIdleAsync());
        Assert.Equal("1\n2", await ReservationsAsync());
    }

    [Fact]
    public async Task A_web_request_saves_and_sends()
    {
        await using var shipping = await TestQueue.CreateAsync();
        await using var service = await StartAsync(edit: source => source.Replace("'{inventory}'", "'{inventory, web}'")
            .Replace("var app =", Example("relay") + "var app =")
            .Replace("app.Run();", Example("request").Replace("\"shipping\"", $"\"{shipping.Name}\"") + "app.Run();"));
        using var http = new HttpClient();
        (await http.PostAsJsonAsync($"{service.Url}/reservations", new { orderId = 7, title = "Dune" })).EnsureSuccessStatusCode();
        await Wait.UntilAsync(async () => await shipping.CountAsync() == (1, 0, 0));
        Assert.Equal("7", await ReservationsAsync());
    }

    static Task<string> ReservationsAsync() => AskAsync("""SELECT "OrderId" FROM "Reservations" """);

    static Task UntilAttentionAsync(string pattern, int count) =>
        Wait.UntilAsync(async () => Regex.Count(await AskAsync(Listing), pattern) == count);

    static async Task SettleAsync(string id, string entry, string action) => Assert.Equal("t", await AskAsync(
        Regex.Replace(Example("settle"), "effect:[^']+", _ => id).Replace("attempt 1", entry).Replace("'redo'", $"'{action}'")));

    async Task<bool> IsIdleAsync() => await orders.CountAsync() == (0, 0, 0) && await AskAsync("SELECT count(*) FROM inbox.idem_outbox") == "0";

    Task OrderAsync(int order, string email, string? id = null) =>
        orders.PublishAsync(id ?? $"order-{order}", $$"""{"id": {{order}}, "title": "Dune", "email": "{{email}}"}""");

    async Task<GuideService> StartAsync(InboxEdition edition = InboxEdition.Portable, Func<string, string>? edit = null)
    {
        (orders, events) = (await TestQueue.CreateAsync(), await TestQueue.CreateAsync());
        var declared = Regex.Match(Example("queue"), "\"name\": (\".*?\")").Groups[1].Value;
        var service = await InstallAsync(edition, source => (edit?.Invoke(source) ?? source)
            .Replace("\"orders\"", $"\"{orders.Name}\"").Replace(declared, $"\"{events.Name}\""));
        await AskAsync("SELECT inbox.idem_set_schedule('inventory', '200 ms', '200 ms')");
        await service.StartAsync(provider.Urls.Single());
        return service;
    }

    // The recipient's name says how its first call fails. While the provider is down, it sends only what it leaves unanswered.
    async Task<IResult> AnswerAsync(Mail mail, HttpContext http)
    {
        var problem = isProviderDown ? (mail.To == "unanswered" ? mail.To : "unavailable")
            : calls.Contains(mail.To) && mail.To != "rejected" ? null : mail.To;
        calls.Enqueue(mail.To);
        if (mail.To == "slow")
            await slowAnswer.Task;
        if (problem == "redirected")
            return Results.Redirect("/login");
        if (problem is "unavailable" or "conflict" or "rejected" or "rejected once")
            return Results.Text("no such mailbox", statusCode: problem switch { "unavailable" => 503, "conflict" => 409, _ => 422 });
        emails.TryAdd((string?)http.Request.Headers["Idempotency-Key"] ?? $"{Guid.NewGuid()}", mail.To);
        if (problem == "unanswered")
            http.Abort();
        return Results.Ok();
    }

    sealed record Mail(string To);
}

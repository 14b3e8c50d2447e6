// What an endpoint with an Idempotency-Key saves and sends for its handler.
using System.Collections.Concurrent;
using IdemInbox;
using Microsoft.AspNetCore.Builder;
using Microsoft.AspNetCore.Http;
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
        Server.AddTo(builder.Services).AddIdemInbox(shared).AddScoped(_ => Baskets.Open(Server));
        app = builder.Build();
        app.Urls.Add("http://127.0.0.1:0");
        app.MapPost("/", handler).RequireIdempotencyKey(configure + (options => (options.Consumer, options.Caller) = (Name, _ => "caller")));
        await app.StartAsync();
    }

    async Task<int> PostAsync(string key = "k")
    {
        using var response = await Http.SendAsync(new(HttpMethod.Post, app.Urls.Single()) { Headers = { { "Idempotency-Key", key } } });
        return (int)response.StatusCode;
    }

    async Task ExpectAsync(string plan, string expected, string dropped, Action<IdempotencyKeyOptions>? configure = null)
    {
        var id = await Baskets.CreateAsync(Server);
        await StartAsync((Baskets context) => context.Play(id, plan), configure);
        Assert.True(await PostAsync() == 200, string.Join('\n', warnings));
        Assert.Equal(200, await PostAsync());
        Assert.Equal(expected, await Baskets.ShowAsync(Server, id));
        if (dropped == "")
            Assert.Empty(warnings);
        else
            Assert.StartsWith($"{Name} left changes to {dropped} that were not saved", Assert.Single(warnings));
    }

    [Theory]
    [InlineData("total", "note 2 ab town 0 0", "")]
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
    public Task By_default_only_assignments_after_a_save_and_failed_saves_are_dropped(string plan, string expected, string dropped) =>
        ExpectAsync(plan, expected, dropped);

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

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

    async Task<int> PlayAsync(string plan, UnsavedChanges? policy = null)
    {
        var id = await Baskets.CreateAsync(Server);
        await StartAsync((Baskets context) => context.Play(id, plan), options => options.UnsavedChanges = policy ?? options.UnsavedChanges);
        return id;
    }

    [Theory]
    [InlineData("bulk, reload, note", "Basket")]
    [InlineData("add line", "BasketLine")]
    [InlineData("remove", "BasketLine")]
    [InlineData("total, update", "Basket")]
    [InlineData("total, save, note, add", "Basket, BasketLine")]
    [InlineData("address", "Place")]
    [InlineData("extra", "Basket")]
    [InlineData("tag, save, rename tag", "Tag")]
    [InlineData("add invalid, save fails", "BasketLine")]
    [InlineData("total, save, id", "an entity")]
    public async Task A_request_that_leaves_changes_fails_and_commits_nothing(string plan, string entities)
    {
        var id = await PlayAsync(plan);
        Assert.Equal((500, 500), (await PostAsync(), await PostAsync()));
        Assert.Matches($"{Name} left changes to {entities} .*UnsavedChanges to Save, or to Discard", warnings.Last());
        Assert.Equal(Baskets.Unchanged, await Baskets.ShowAsync(Server, id));
    }

    [Theory]
    [InlineData(null, "reload", Baskets.Unchanged, null)]
    [InlineData(null, "bulk", "note 2 ab town 0 0", null)]
    [InlineData(null, "total, add, save", "note 2 abc town 0 0", null)]
    [InlineData(null, "total, save, note, reload", "note 2 ab town 0 0", null)]
    [InlineData(null, "begin, total, add, roll back", Baskets.Unchanged, null)]
    [InlineData(UnsavedChanges.Save, "bulk, note", "new 2 ab town 0 0", null)]
    [InlineData(UnsavedChanges.Save, "save, total, add", "note 2 abc town 0 0", null)]
    [InlineData(UnsavedChanges.Discard, "total, add", Baskets.Unchanged, "Basket, BasketLine")]
    [InlineData(UnsavedChanges.Discard, "bulk, reload, note", "note 2 ab town 0 0", "Basket")]
    [InlineData(UnsavedChanges.Discard, "total, save, id", "note 2 ab town 0 0", "an entity")]
    public async Task A_request_saves_only_what_its_handler_or_the_option_asks_for(
        UnsavedChanges? policy, string plan, string expected, string? discarded)
    {
        var id = await PlayAsync(plan, policy);
        Assert.True(await PostAsync() == 200, string.Join('\n', warnings));
        Assert.Equal((200, expected), (await PostAsync(), await Baskets.ShowAsync(Server, id)));
        if (discarded == null)
            Assert.Empty(warnings);
        else
            Assert.StartsWith($"{Name} left changes to {discarded} ", Assert.Single(warnings));
    }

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

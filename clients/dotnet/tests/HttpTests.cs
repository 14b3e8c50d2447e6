// RequireIdempotencyKey() on Kestrel.
using System.Security.Claims;
using Bookstore;
using IdemInbox;
using Microsoft.AspNetCore.Builder;
using Microsoft.AspNetCore.Http;
using Microsoft.AspNetCore.Mvc;
using Microsoft.EntityFrameworkCore;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Logging;
using Npgsql;

namespace Packages;

public class HttpOnExtension(ExtensionEdition edition) : HttpTests(edition);

public class HttpOnPortable(PortableEdition edition) : HttpTests(edition);

[ApiController]
public class OrdersController(BookstoreContext context) : ControllerBase
{
    [HttpPost("/controller")]
    public IActionResult Post(Reservation reservation) => Created("/orders/1", HttpTests.Save(context, reservation));
}

[ApiController, RequireIdempotencyKey]
public class AttributedController(IServiceProvider services) : ControllerBase
{
    [HttpPost("/class")]
    public async Task<IActionResult> Post(Reservation reservation, [FromServices] BookstoreContext context)
    {
        context.Add(reservation);
        await context.SaveChangesAsync();
        return reservation.Title == "Emma" ? throw new FormatException() : Created("/orders/1", Guid.NewGuid());
    }

    [HttpPost("/action"), RequireIdempotencyKey(Context = typeof(BookstoreContext), Consumer = "named")]
    public Task<IActionResult> Indirect(Reservation reservation) => Post(reservation, services.GetRequiredService<BookstoreContext>());
}

public abstract class HttpTests(Edition edition) : EditionTests(edition), IAsyncLifetime
{
    static readonly HttpClient Http = new(new SocketsHttpHandler { UseProxy = false, UseCookies = false });

    public record Arguments(HttpContext Http, BookstoreContext Context);

    WebApplication app = null!;
    Func<BookstoreContext, Reservation, Task> work = null!;
    Func<HttpContext, Task> respond = http => http.Response.WriteAsync($"{Guid.NewGuid()}");
    int finished;

    public async ValueTask InitializeAsync()
    {
        var builder = WebApplication.CreateSlimBuilder();
        builder.Logging.ClearProviders();
        Server.AddTo(builder.Services).AddControllers();
        builder.Services.AddKeyedScoped<BookstoreContext>("key");
        app = builder.Build();
        app.Urls.Add("http://127.0.0.1:0");
        app.Use(async (http, next) =>
        {
            http.Response.Headers.RequestId = $"{Guid.NewGuid()}";
            if (http.Request.Headers["User"] is [{ Length: > 0 } user])
                http.User = new(new ClaimsIdentity([new("sub", Name + user)], "test"));
            if (http.Request.HasFormContentType && http.Request.Path == "/any")
                await http.Request.ReadFormAsync();
            try
            {
                await next(http);
            }
            finally
            {
                Interlocked.Increment(ref finished);
            }
        });

        async Task WithNpgsql(HttpContext http, Reservation order)
        {
            await Reserve(http.GetInboxConnection(), order.OrderId, order.Title);
            await respond(http);
        }
        var group = app.MapGroup("").RequireIdempotencyKey();
        group.MapPost("/npgsql", WithNpgsql);
        group.MapPost("/final", WithNpgsql).RequireIdempotencyKey(options =>
            (options.IsFinal, options.Caller) = (status => status < 500, _ => Name));
        group.MapPost("/ef", async (HttpContext http, Reservation order, BookstoreContext context) =>
        {
            context.Add(order);
            await context.SaveChangesAsync();
            await respond(http);
        });
        app.MapPost("/indirect", (HttpContext http, Reservation order) =>
            Save(http.RequestServices.GetRequiredService<BookstoreContext>(), order)).RequireIdempotencyKey<BookstoreContext>();
        group.MapPost("/outside", (NpgsqlDataSource source) => source.CreateCommand(Edition.Insert(Name, 1)).ExecuteNonQueryAsync());
        group.MapPost("/factory", ([FromServices] IDbContextFactory<BookstoreContext>? contexts) => "done");
        group.Map("/any", () => "any");
        group.MapPost("/upload", async (HttpRequest request) => $"{(await request.ReadFormAsync()).Files[0].Length} {Guid.NewGuid()}");
        group.MapPost("/work", (Reservation order, BookstoreContext context) => work(context, order));
        group.MapPost("/arguments", async ([AsParameters] Arguments arguments, Reservation order) =>
        {
            arguments.Context.Add(order);
            await arguments.Context.SaveChangesAsync();
            await respond(arguments.Http);
        });
        group.MapPost("/keyed", async (HttpContext http, Reservation order, [FromKeyedServices("key")] BookstoreContext context) =>
        {
            context.Add(order);
            await context.SaveChangesAsync();
            await respond(http);
        });
        app.MapPost("/lambda", [RequireIdempotencyKey] (Reservation order, BookstoreContext context) => Save(context, order));
        app.MapPost("/method", Attributed);
        group.MapPost("/both", Attributed);
        app.MapPost("/short", Attributed).ShortCircuit();
        app.MapControllers().RequireIdempotencyKey();
        app.MapGroup("/opt-in").MapControllers();
        await app.StartAsync();
    }

    public static Reservation Save(BookstoreContext context, Reservation order)
    {
        context.Add(order);
        context.SaveChanges();
        return order;
    }

    [RequireIdempotencyKey(Context = typeof(BookstoreContext), UnsavedChanges = UnsavedChanges.Save)]
    static Reservation Attributed(HttpContext http, Reservation order) =>
        http.RequestServices.GetRequiredService<BookstoreContext>().Add(order).Entity;

    public ValueTask DisposeAsync()
    {
        GC.SuppressFinalize(this);
        return app.DisposeAsync();
    }

    Task<HttpResponseMessage> Post(string path, string? key = "\"k\"", string user = "a", string title = "Dune",
        HttpContent? content = null, CancellationToken cancellation = default)
    {
        var request = new HttpRequestMessage(HttpMethod.Post, app.Urls.Single() + path)
        {
            Content = content ?? System.Net.Http.Json.JsonContent.Create(new { consumer = Name, orderId = 1, title }),
            Headers = { { "User", user } },
        };
        if (key != null)
            request.Headers.TryAddWithoutValidation("Idempotency-Key", key);
        return Http.SendAsync(request, cancellation);
    }

    static async Task<string> Expect(int status, Task<HttpResponseMessage> pending)
    {
        using var response = await pending;
        Assert.Equal(status, (int)response.StatusCode);
        if (status is 400 or 409 or 410 or 422)
            Assert.Equal("application/problem+json", response.Content.Headers.ContentType?.MediaType);
        return Convert.ToHexString(await response.Content.ReadAsByteArrayAsync());
    }

    [Theory]
    [InlineData("/npgsql", 200)]
    [InlineData("/ef", 200)]
    [InlineData("/indirect", 200)]
    [InlineData("/lambda", 200)]
    [InlineData("/method", 200)]
    [InlineData("/both", 200)]
    [InlineData("/controller", 201)]
    [InlineData("/class", 201)]
    [InlineData("/opt-in/class", 201)]
    [InlineData("/opt-in/action", 201)]
    public async Task Once_per_key_and_caller(string path, int status)
    {
        Assert.Equal(await Expect(status, Post(path)), await Expect(status, Post(path, key: "k")));
        await Expect(422, Post(path, title: "Emma"));
        await Expect(422, Post(path + "?other"));
        await Expect(500, Post(path, user: ""));
        Assert.Equal("1", await Orders());
        await Expect(status, Post(path, user: "b"));
        await Expect(status, Post(path, key: "\"a \\\"b\\\", \\\\\""));
        Assert.Equal("1 1 1", await Orders());
    }

    [Theory]
    [InlineData(201, "00FF80")]
    [InlineData(204, "")]
    public async Task Status_headers_and_body_are_replayed(int status, string body)
    {
        respond = async http =>
        {
            http.Response.StatusCode = status;
            http.Response.Headers.Link = new(["a", "b"]);
            http.Response.Cookies.Append("session", "secret");
            http.Response.OnStarting(async () => http.Response.Headers.Location = "/late");
            await http.Response.BodyWriter.WriteAsync(Convert.FromHexString(body));
        };
        var (first, second) = (await Post("/ef"), await Post("/ef"));
        foreach (var response in new[] { first, second })
        {
            Assert.Equal(["a", "b"], response.Headers.GetValues("Link"));
            Assert.Equal("/late", $"{response.Headers.Location}");
            Assert.Equal(response == first, response.Headers.Contains("Set-Cookie"));
            Assert.Equal(response == second, response.Headers.Contains("Idempotent-Replayed"));
            Assert.Equal(body, await Expect(status, Task.FromResult(response)));
        }
        Assert.NotEqual(first.Headers.GetValues("Request-Id"), second.Headers.GetValues("Request-Id"));
    }

    [Fact]
    public async Task Bad_keys_and_unsafe_handlers_are_refused()
    {
        foreach (var key in new[] { null, "", "\"\"", "\"k", "a b", "\"a\", \"b\"", "a,b", "\"\\n\"", new string('k', 256) })
            await Expect(400, Post("/ef", key));
        await Expect(500, Post("/outside"));
        await Expect(500, Post("/factory"));
        await Expect(500, Post("/short"));
        await Expect(200, Http.GetAsync(app.Urls.Single() + "/any"));
        Assert.Empty(await Orders());
    }

    [Theory]
    [InlineData("/any")]        // read by middleware
    [InlineData("/upload")]
    public async Task A_form_is_compared_without_its_boundary(string path)
    {
        static MultipartFormDataContent Form(string field, string file) =>
            new() { { new StringContent(field), "field" }, { new StringContent(file), "file", "name" } };
        Assert.Equal(await Expect(200, Post(path, content: Form("a", "a"))), await Expect(200, Post(path, content: Form("a", "a"))));
        await Expect(422, Post(path, content: Form("b", "a")));
        await Expect(422, Post(path, content: Form("a", "b")));
    }

    [Theory]
    [InlineData("/npgsql")]
    [InlineData("/ef")]
    [InlineData("/arguments")]
    [InlineData("/keyed")]
    public async Task A_failed_request_sends_no_success_and_leaves_its_key_free(string path)
    {
        respond = _ => throw new TimeoutException();
        await Expect(500, Post(path));
        respond = Results.NotFound().ExecuteAsync;
        await Expect(404, Post(path));
        respond = async http =>
        {
            await http.Response.WriteAsync("done");
            await http.Response.CompleteAsync();
        };
        Assert.Empty(await Expect(500, Post(path, title: "fails at the commit")));
        Assert.Empty(await Orders());
        await Expect(200, Post(path));
        Assert.Equal("1", await Orders());
    }

    [Fact]
    public async Task A_concurrent_retry_conflicts_and_a_disconnect_frees_the_key()
    {
        var running = new TaskCompletionSource(TaskCreationOptions.RunContinuationsAsynchronously);
        respond = async http =>
        {
            running.SetResult();
            await Task.Delay(Timeout.Infinite, http.RequestAborted).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        };
        using var disconnect = new CancellationTokenSource();
        var first = Post("/ef", cancellation: disconnect.Token);
        await running.Task.WaitAsync(TimeSpan.FromMinutes(1));
        await Expect(409, Post("/ef"));
        await disconnect.CancelAsync();
        await Assert.ThrowsAnyAsync<OperationCanceledException>(() => first);
        await Wait.UntilAsync(async () => finished == 2);
        respond = Results.Accepted().ExecuteAsync;
        await Expect(202, Post("/ef"));
        Assert.Equal("1", await Orders());
    }

    [Fact]
    public async Task The_attribute_applies_to_its_controller_and_rolls_back_a_failure()
    {
        await Expect(400, Post("/opt-in/class", key: null));
        await Expect(500, Post("/opt-in/class", title: "Emma"));
        Assert.Empty(await Orders());
        await Expect(201, Post("/opt-in/class"));
        await Expect(201, Post("/opt-in/controller", key: null));
        Assert.Equal("1 1", await Orders());
    }

    [Fact]
    public async Task A_malformed_form_reaches_the_handler()
    {
        var content = new StringContent("--b\r\nno header", new System.Net.Http.Headers.MediaTypeHeaderValue("multipart/mixed"));
        content.Headers.ContentType!.Parameters.Add(new("boundary", "b"));
        await Expect(200, Post("/any", content: content));
    }

    [Fact]
    public async Task A_refusal_can_be_final()
    {
        respond = Results.StatusCode(402).ExecuteAsync;
        await Expect(402, Post("/final", user: ""));
        respond = Results.Ok().ExecuteAsync;
        await Expect(402, Post("/final", user: ""));
    }

    [Theory]
    [InlineData(true, 200)]
    [InlineData(false, 410)]
    public async Task A_large_response_commits_and_its_retry_gets_a_final_answer(bool compressible, int retried)
    {
        var body = new byte[50_000];
        if (!compressible)
            new Random(1).NextBytes(body);
        respond = Results.Bytes(body).ExecuteAsync;
        Assert.Equal(Convert.ToHexString(body), await Expect(200, Post("/ef")));
        await Expect(retried, Post("/ef"));
        Assert.Equal("1", await Orders());
    }

    [Fact]
    public async Task A_large_201_keeps_its_status_and_location()
    {
        var noise = new byte[12_000];
        new Random(1).NextBytes(noise);
        respond = async http =>
        {
            (http.Response.StatusCode, http.Response.Headers.Location) = (201, "/orders/1");
            http.Response.Headers.Link = Convert.ToBase64String(noise);
            await Results.Bytes(noise).ExecuteAsync(http);
        };
        await Expect(201, Post("/ef"));
        var retry = await Post("/ef");
        Assert.Equal("/orders/1", $"{retry.Headers.Location}");
        Assert.Empty(await Expect(201, Task.FromResult(retry)));
        Assert.Equal("1", await Orders());
    }

    [Fact]
    public async Task A_handler_that_catches_a_unique_violation_must_discard_the_row()
    {
        await Server.AskAsync($"CREATE UNIQUE INDEX ON reservation (order_id) WHERE consumer = '{Name}'");
        await Server.AskAsync(Edition.Insert(Name, 1));
        work = (context, order) => Assert.ThrowsAsync<DbUpdateException>(() => context.Add(order).Context.SaveChangesAsync());
        await Expect(500, Post("/work"));
        work = async (context, order) =>
        {
            await Assert.ThrowsAsync<DbUpdateException>(() => context.Add(order).Context.SaveChangesAsync());
            context.ChangeTracker.Clear();
        };
        await Expect(200, Post("/work"));
        Assert.Equal("1", await Orders());
    }

    [Fact]
    public async Task A_transaction_of_the_handler_is_a_savepoint()
    {
        work = async (context, _) =>
        {
            Task Insert(int order) => context.Database.ExecuteSqlRawAsync(Edition.Insert(Name, order));
            await using (var committed = await context.Database.BeginTransactionAsync())
            {
                context.Add(new Reservation { Consumer = Name, OrderId = 1, Title = "Dune" });
                await context.SaveChangesAsync();
                await committed.CommitAsync();
            }
            await using (await context.Database.BeginTransactionAsync(System.Data.IsolationLevel.ReadCommitted))
            {
                await Insert(2);
                await Assert.ThrowsAsync<PostgresException>(() => context.Database.ExecuteSqlRawAsync("SELECT 1 / 0"));
            }
            context.Database.BeginTransaction();
            await Insert(3);
            context.Database.CommitTransaction();
            await Assert.ThrowsAsync<InvalidOperationException>(
                () => context.Database.BeginTransactionAsync(System.Data.IsolationLevel.Serializable));
            await context.Database.BeginTransactionAsync();
            await Insert(4);
        };
        await Expect(200, Post("/work"));
        await Expect(200, Post("/work"));
        Assert.Equal("1 3", await Orders());
    }
}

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
    public IActionResult Post(Reservation reservation) => Created("/orders/1", context.Add(reservation).Entity);
}

public abstract class HttpTests(Edition edition) : EditionTests(edition), IAsyncLifetime
{
    static readonly HttpClient Http = new(new SocketsHttpHandler { UseProxy = false, UseCookies = false });

    WebApplication app = null!;
    Func<HttpContext, Task> respond = http => http.Response.WriteAsync($"{Guid.NewGuid()}");
    int finished;

    public async ValueTask InitializeAsync()
    {
        var builder = WebApplication.CreateSlimBuilder();
        builder.Logging.ClearProviders();
        Server.AddTo(builder.Services).AddControllers();
        app = builder.Build();
        app.Urls.Add("http://127.0.0.1:0");
        app.Use(async (http, next) =>
        {
            http.Response.Headers.RequestId = $"{Guid.NewGuid()}";
            if (http.Request.Headers["User"] is [{ Length: > 0 } user])
                http.User = new(new ClaimsIdentity([new("sub", Name + user)], "test"));
            if (http.Request.HasFormContentType)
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
            http.RequestServices.GetRequiredService<BookstoreContext>().Add(order).Entity).RequireIdempotencyKey<BookstoreContext>();
        group.MapPost("/outside", (NpgsqlDataSource source) => source.CreateCommand(Edition.Insert(Name, 1)).ExecuteNonQueryAsync());
        group.MapPost("/factory", ([FromServices] IDbContextFactory<BookstoreContext>? contexts) => "done");
        group.Map("/any", () => "any");
        app.MapControllers().RequireIdempotencyKey();
        await app.StartAsync();
    }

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
    [InlineData("/controller", 201)]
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
        await Expect(200, Http.GetAsync(app.Urls.Single() + "/any"));
        Assert.Empty(await Orders());
    }

    [Fact]
    public async Task A_form_that_middleware_has_read_is_compared()
    {
        static MultipartFormDataContent Form(string field, string file) =>
            new() { { new StringContent(field), "field" }, { new StringContent(file), "file", "name" } };
        await Expect(200, Post("/any", content: Form("a", "a")));
        await Expect(200, Post("/any", content: Form("a", "a")));
        await Expect(422, Post("/any", content: Form("b", "a")));
        await Expect(422, Post("/any", content: Form("a", "b")));
    }

    [Theory]
    [InlineData("/npgsql")]
    [InlineData("/ef")]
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
}

using Microsoft.AspNetCore.Builder;
using Microsoft.AspNetCore.Hosting;
using Microsoft.EntityFrameworkCore;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Logging;

namespace Programs;

// Gives each test a schema of its own, with the tables of a Shop that has one book and one till.
public abstract class ContextProgramBase : ProgramBase, IAsyncLifetime
{
    string searchPath = "";

    protected string ShopConnectionString => $"{ConnectionString};Search Path={searchPath};Pooling=false";

    public async ValueTask InitializeAsync()
    {
        searchPath = $"{Name},{await SqlAsync("SELECT array_to_string(current_schemas(false), ',')")}";
        await SqlAsync($"""
            CREATE SCHEMA {Name};
            CREATE TABLE {Name}."Books" AS SELECT 1 AS "Id", 0 AS "Sold", 1 AS "TillId";
            CREATE TABLE {Name}."Tills" AS SELECT 1 AS "Id", 0 AS "Total"
            """);
    }

    protected void Connect(DbContextOptionsBuilder options) => options.UseNpgsql(ShopConnectionString);

    protected Task<object?> SoldAsync() => SqlAsync($"""SELECT sum("Sold")::int FROM {Name}."Books" """);

    // Handles three messages in one batch, and expects all to succeed.
    protected async Task HandleBatchAsync<TContext>(Action<TContext, InboxWork> handler)
        where TContext : DbContext
    {
        using var host = BuildHost(services => services.AddDbContextPool<TContext>(Connect)
            .AddIdemInboxConsumer<TContext>(Name, async (context, work, _) => handler(context, work)));
        var results = await host.Services.GetRequiredKeyedService<InboxConsumer>(Name)
            .HandleBatchAsync([Message("a"), Message("b"), Message("c")]);
        Assert.All(results, result => Assert.Equal(new(Verdict.Ack, Outcome.Claimed), result));
    }

    // Sends a request and its retry to an endpoint, and expects both to succeed.
    protected async Task PostTwiceAsync<TContext>(Delegate handler, Action<IdempotencyKeyOptions>? configure = null)
        where TContext : DbContext
    {
        var builder = WebApplication.CreateEmptyBuilder(new());
        builder.WebHost.UseKestrelCore().UseUrls("http://127.0.0.1:0");
        builder.Logging.AddProvider(Log);
        builder.Services.AddRoutingCore().AddDbContextPool<TContext>(Connect);
        await using var app = builder.Build();
        app.MapPost("/", handler).RequireIdempotencyKey<TContext>(options =>
        {
            (options.Consumer, options.Caller) = (Name, _ => "caller");
            configure?.Invoke(options);
        });
        await app.StartAsync();

        using var client = new HttpClient(new SocketsHttpHandler { UseProxy = false }) { Timeout = TimeToWait };
        client.DefaultRequestHeaders.Add("Idempotency-Key", "key");
        for (var request = 0; request < 2; request++)
        {
            using var response = await client.PostAsync(app.Urls.Single(), null);
            Assert.True(response.IsSuccessStatusCode, string.Join('\n', Log.Problems.Select(line => line.Error)));
        }
    }
}

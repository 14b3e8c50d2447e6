// The bookstore. Without arguments it plays the story of "make demo"; with names of queues it consumes
// these, until it is stopped. NPGSQL names the server, AMQP_URL the broker.
using Bookstore;
using IdemInbox;
using Microsoft.EntityFrameworkCore;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Hosting;
using Npgsql;
using RabbitMQ.Client;

var server = Environment.GetEnvironmentVariable("NPGSQL") ?? "Host=localhost;Username=postgres";
if (args is [])
{
    await Story.PlayAsync(server);
    return;
}

var schema = Environment.GetEnvironmentVariable("INBOX_SCHEMA") ?? "inbox";
var builder = Host.CreateApplicationBuilder();
var options = new DbContextOptionsBuilder()
    .UseNpgsql(server, npgsql => npgsql.EnableRetryOnFailure()).Options;
var broker = new ConnectionFactory();
if (Environment.GetEnvironmentVariable("AMQP_URL") is string url)
    broker.Uri = new(url);
builder.Services
    .AddSingleton(NpgsqlDataSource.Create(server))
    .AddSingleton<IConnectionFactory>(broker)
    .AddIdemInbox(inbox => inbox.Schema = schema)
    .AddHealthChecks().AddIdemInbox("inbox");
// Not AddHostedService(): that takes one service of each class, and ignores the others.
foreach (var queue in args)
    builder.Services.AddSingleton<IHostedService>(services =>
        ActivatorUtilities.CreateInstance<Consumer>(services, queue, Handlers.WithEfCore(options), schema));
await builder.Build().RunAsync();

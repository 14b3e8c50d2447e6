// The .NET package's service. ../../services.py says what it does.
using System.Diagnostics;
using System.Text;
using System.Text.Json;
using System.Text.Json.Nodes;
using IdemInbox;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Hosting;
using Microsoft.Extensions.Logging;
using Npgsql;

var settings = JsonNode.Parse(args[0])!;
var names = settings["names"]!.AsArray().Select(name => (string)name!).ToList();
var (url, isRelay, mandatory) = ((string)settings["url"]!, (bool)settings["relay"]!, (bool)settings["mandatory"]!);
using var copied = (string?)settings["publisher"] == "copied" ? new ConfirmedPublisher(url, isRelay ? "amq.topic" : "") : null;

var builder = Host.CreateEmptyApplicationBuilder(null);
builder.Logging.AddConsole(console => console.LogToStandardErrorThreshold = LogLevel.Trace);
builder.Services.Configure<HostOptions>(host => host.ShutdownTimeout = TimeSpan.FromMinutes(10))
    .AddSingleton(NpgsqlDataSource.Create($"Host={Environment.GetEnvironmentVariable("PGHOST")}"));
if (isRelay && copied != null)
    builder.Services.AddIdemInboxRelay(names[0], (_, options) => options.Publisher = copied.PublishAsync);
else if (isRelay)
    builder.Services.AddIdemInboxRelay(names[0], (_, options) => options.Effects =
            new Dictionary<string, InboxEffect> { ["email"] = new((_, _) => Task.CompletedTask) })
        .ToRabbitMQ(url, mandatory, "amq.topic");
else
    names.ForEach(AddConsumer);

var app = builder.Build();
var relay = app.Services.GetKeyedService<InboxRelay>(names[0]);
var first = app.Services.GetKeyedService<InboxRunner>(names[0]);
await app.StartAsync();
await using var watch = new Timer(_ => Console.WriteLine(
    JsonNamingPolicy.SnakeCaseLower.ConvertName($"{(relay?.Status ?? first!.Status).State}") +
    $" {(relay?.OutboxMetrics ?? first!.OutboxMetrics).Dropped}"), null, 0, 200);
await app.WaitForShutdownAsync();

void AddConsumer(string queue)
{
    var runner = builder.Services.AddIdemInboxRunner(
        queue, (work, cancellation) => HandleAsync(queue, work, cancellation), (_, options) =>
        {
            options.Slots = (int)settings["slots"]!;
            options.Grace = options.PublishTimeout = TimeSpan.FromMinutes(10);
            options.FindId = message => message.Headers.GetValueOrDefault("id");
            options.FindKey = message => message.Headers.GetValueOrDefault("key");
            if (copied != null)
                options.Publisher = copied.PublishAsync;
        });
    if ((int?)settings["reread"] is { } seconds)
        runner.FromRabbitMQStream(url, queue, TimeSpan.FromSeconds(seconds), mandatory);
    else
        runner.FromRabbitMQ(url, queue, mandatory);
}

static async Task HandleAsync(string queue, InboxWork work, CancellationToken cancellation)
{
    var (given, body) = (work.Message.Properties, Encoding.UTF8.GetString(work.Message.Body!));
    var seen = new JsonArray(
        given.RoutingKey, given.Exchange, given.Type, given.ContentType, given.CorrelationId,
        given.ReplyTo, given.Timestamp?.ToUnixTimeMilliseconds());
    await using var command = new NpgsqlCommand("SELECT work($1, $2, $3, $4, $5)", work.Connection);
    foreach (var value in new[] { queue, work.Message.Id, body, seen.ToJsonString() })
        command.Parameters.AddWithValue(value);
    command.Parameters.AddWithValue(work.Message.Key ?? (object)DBNull.Value);
    await command.ExecuteNonQueryAsync(cancellation);

    var job = JsonNode.Parse(body)!;
    if (job["crash"] != null)
        Process.GetCurrentProcess().Kill();
    if (job["reply"] != null)
        (job["to"], job["exchange"]) = (given.ReplyTo, "");
    if ((string?)job["to"] is not { } destination)
        return;
    var headers = (int?)job["padding"] is { } length
        ? new Dictionary<string, object?> { ["padding"] = new string('x', length) }
        : work.Message.Headers;
    await work.Outbox.SendAsync(
        destination, new byte[(int?)job["size"] ?? 1], InboxHeaders.ToJson(headers),
        given with { RoutingKey = null, Exchange = (string?)job["exchange"] }, cancellation);
}

// Driver ADAPTER: the driver for the .NET runner.
using System.Collections.Concurrent;
using System.Text.Json.Nodes;
using System.Threading.Channels;
using IdemInbox;
using Microsoft.EntityFrameworkCore;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Logging;
using Npgsql;
using static Protocol;

const int PoolSize = 30;

var mailboxes = new ConcurrentDictionary<int, Channel<JsonNode>>();
var cancellations = new ConcurrentDictionary<int, CancellationTokenSource>();
var cancelAfter = new ConcurrentDictionary<int, int>();
var lastKey = 0;
InboxRunner runner = null!;

while (Console.ReadLine() is { } line)
{
    var request = JsonNode.Parse(line)!;
    if (request["key"] is { } key)
        mailboxes[(int)key].Writer.TryWrite(request);
    else
        _ = AnswerAsync(request, null);
}

// Ignores cancellation, as the worst of handlers does.
async Task ObeyAsync(string name, JsonObject message, InboxWork? work)
{
    var key = Interlocked.Increment(ref lastKey);
    var steps = mailboxes[key] = Channel.CreateUnbounded<JsonNode>();
    message["key"] = key;
    Emit(name, message);
    Exception? lastError = null;
    while (await steps.Reader.ReadAsync() is var step && (string?)step["do"] != "return")
    {
        if ((string?)step["do"] == "raise")
            throw ErrorOf(step, lastError);
        lastError = await AnswerAsync(step, work);
    }
}

async Task<Exception?> AnswerAsync(JsonNode request, InboxWork? work)
{
    try
    {
        Reply(request, "returned", await PerformAsync(request, work));
        return null;
    }
    catch (Exception error)
    {
        Reply(request, OutcomeOf(error), $"{error.GetType().Name}: {error.Message}");
        return error;
    }
}

async Task<JsonNode?> PerformAsync(JsonNode request, InboxWork? work)
{
    switch ((string?)request["do"])
    {
        case "create":
            runner = args[0] == "efcore" ? CreateOnContext(request) : CreateOnDataSource(request);
            return null;
        case "start":
            await runner.StartAsync();
            return null;
        case "stop":
            await runner.StopAsync();
            return null;
        case "handle":
            var cancellation = cancellations[(int)request["call"]!] = new();
            await runner.HandleAsync(MessageOf(request), cancellation.Token);
            if (cancelAfter.TryGetValue((int)request["call"]!, out var target))
                await cancellations[target].CancelAsync();
            return null;
        case "receive":
            await runner.ReceiveAsync(MessageOf(request));
            return null;
        case "cancel" when request["after"] is { } after:
            cancelAfter[(int)after] = (int)request["target"]!;
            return null;
        case "cancel":
            await cancellations[(int)request["target"]!].CancelAsync();
            return null;
        case "slots":
            return runner.Slots;
        case "sql":
            await using (var command = new NpgsqlCommand((string?)request["statement"], work!.Connection))
                await command.ExecuteNonQueryAsync();
            return null;
        case "send":
            var id = await work!.Outbox.SendAsync("out", BodyOf(request), request["headers"]!.ToJsonString());
            return id.ToString();
        default:
            throw new NotSupportedException($"unknown request {request["do"]}");
    }
}

InboxRunner CreateOnDataSource(JsonNode request) => new(
    NpgsqlDataSource.Create(ConnectionString(request["pool"]!)), (string)request["consumer"]!,
    (work, _) => ObeyAsync("try", Describe(work), work), new SuiteLog(), Configure(new(), request));

InboxRunner CreateOnContext(JsonNode request)
{
    var consumer = (string)request["consumer"]!;
    var services = new ServiceCollection()
        .AddLogging(log => log.AddProvider(new SuiteLog())
            .AddFilter("Microsoft", LogLevel.None).AddFilter("Npgsql", LogLevel.None))
        .AddDbContext<DbContext>(options => options.UseNpgsql(ConnectionString(request["pool"]!)));
    services.AddIdemInboxRunner<DbContext>(
        consumer, (_, work, _) => ObeyAsync("try", Describe(work), work),
        (_, options) => Configure(options, request));
    return services.BuildServiceProvider().GetRequiredKeyedService<InboxRunner>(consumer);
}

InboxRunnerOptions Configure(InboxRunnerOptions options, JsonNode request)
{
    var given = request["options"]!;
    options.Slots = (int?)given["slots"];
    options.Schema = (string?)given["schema"];
    options.TimeLimit = Seconds(given["time_limit"]) ?? options.TimeLimit;
    options.Grace = Seconds(given["grace"]) ?? options.Grace;
    options.PublishTimeout = Seconds(given["publish_timeout"]) ?? options.PublishTimeout;
    if ((string?)given["fingerprint"] is { } fingerprint)
        options.Fingerprint = Enum.Parse<BodyComparison>(fingerprint, ignoreCase: true);
    if ((bool)request["publishes"]!)
        options.Publisher = (outgoing, _) => ObeyAsync("publish", Describe(outgoing), null);
    return options;
}

// Npgsql's own timeouts are off, or they would hide a missing time limit of the runner.
static string ConnectionString(JsonNode pool) =>
    Environment.ExpandEnvironmentVariables("Host=%PGHOST%;Port=%PGPORT%;Username=%PGUSER%;Database=%PGDATABASE%;") +
    $"SSL Mode=Disable;GSS Encryption Mode=Disable;Maximum Pool Size={(int?)pool["size"] ?? PoolSize};" +
    $"Timeout=0;Command Timeout={(int?)pool["query_timeout"] ?? 0};{pool["settings"]}";

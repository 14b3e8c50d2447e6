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
var context = new AsyncLocal<string?>();
var lastKey = 0;
InboxRunner runner = null!;
JsonNode created = null!;
NpgsqlDataSource source = null!;
var onContext = args[0] == "efcore";
InboxRelay? relay = null;
Dictionary<string, InboxEffect>? effects = null;

while (Console.ReadLine() is { } line)
{
    var request = JsonNode.Parse(line)!;
    if (request["key"] is { } key)
        mailboxes[(int)key].Writer.TryWrite(request);
    else
        _ = AnswerAsync(request, null);
}

// Ignores cancellation, as the worst of handlers does.
async Task<JsonNode?> ObeyAsync(string name, JsonObject message, Scope? scope)
{
    var key = Interlocked.Increment(ref lastKey);
    var steps = mailboxes[key] = Channel.CreateUnbounded<JsonNode>();
    message["key"] = key;
    message["context"] = context.Value;
    Emit(name, message);
    Exception? lastError = null;
    while (true)
    {
        var step = await steps.Reader.ReadAsync();
        if ((string?)step["do"] == "return")
            return step["value"];
        if ((string?)step["do"] == "raise")
            throw ErrorOf(step, lastError);
        lastError = await AnswerAsync(step, scope);
    }
}

async Task<Exception?> AnswerAsync(JsonNode request, Scope? scope)
{
    if (request["context"] is { } value)
        context.Value = (string?)value;
    try
    {
        Reply(request, "returned", await PerformAsync(request, scope));
        return null;
    }
    catch (Exception error)
    {
        Reply(request, OutcomeOf(error), $"{error.GetType().Name}: {error.Message}");
        return error;
    }
}

async Task<JsonNode?> PerformAsync(JsonNode request, Scope? scope)
{
    switch ((string?)request["do"])
    {
        case "create":
            (created, source) = (request, NpgsqlDataSource.Create(ConnectionString(request["pool"]!)));
            effects = created["effects"]?.AsObject().ToDictionary(x => x.Key, x => EffectOf(x.Value!));
            relay = (bool?)request["relay"] == true ? CreateRelay() : null;
            if (relay != null)
                return null;
            runner = onContext ? CreateOnContext() : CreateOnDataSource(NewHandler());
            return null;
        case "start" when (bool?)request["wait"] == false:
            Action start = relay != null ? relay.StartInBackground : runner.StartInBackground;
            start();
            return null;
        case "start" when relay != null:
            await relay.StartAsync();
            return null;
        case "stop" when relay != null:
            await relay.StopAsync();
            return null;
        case "start_relay":
            await new InboxRelay(source, (string)request["sender"]!, new SuiteLog(), ConfigureRelay(new())).StartAsync();
            return null;
        case "status":
            return Conversions.Describe(relay?.Status ?? runner.Status);
        case "process":
            return $"{(await OwnLoop(publishes: (bool)created["publishes"]!).HandleAsync(MessageOf(request))).Verdict}".ToLowerInvariant();
        case "sweep":
            return await OwnLoop(publishes: true).SweepAsync(TimeSpan.Zero);
        case "try_once":
            return Conversions.Describe(await runner.TryOnceAsync(MessageOf(request)));
        case "report":
            Report((string)request["what"]!, (string?)request["source"] ?? "");
            return null;
        case "transaction":
            JsonObject opened = new() { ["call"] = (int)request["call"]! };
            await (onContext ? TransactOnContextAsync(opened) : TransactAsync(opened));
            return null;
        case "outbox_metrics":
            return Conversions.Describe(relay?.OutboxMetrics ?? runner.OutboxMetrics);
        case "run_due":
            var time = Seconds(request["seconds"])!.Value;
            return await (relay?.RunDueAsync(time) ?? runner.RunDueAsync(time));
        case "start_rival":
            var handler = (bool?)request["same_code"] == true ? NewHandler() : (_, _) => Task.CompletedTask;
            await CreateOnDataSource(handler, (string?)request["consumer"]).StartAsync();
            return null;
        case "act":
            Task Act() => (bool?)request["fails"] == true ? throw new FormatException("planned failure")
                : request["returns"] is { } value ? Task.FromResult(value) : Task.CompletedTask;
            var claim = new Claim((string)request["id"]!, (string)request["consumer"]!) { Schema = Schema() };
            return Conversions.SnakeCase(await source.ActAsync(claim, Act, wasDone: null));
        case "add_source_topics":
            // The last release lacks this method.
            ((dynamic)runner).AddSourceTopics(request["topics"]!.AsArray().Select(topic => (string)topic!));
            return null;
        case "spoil_commit":
            Spoiler.Contexts[scope!.Context!] = true;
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
            await using (var command = new NpgsqlCommand((string?)request["statement"], scope!.Connection))
                await command.ExecuteNonQueryAsync();
            return null;
        case "branch":
            _ = ObeyAsync("branch", [], scope);
            return null;
        case "send":
            return $"{await SendAsync(request, scope!)}";
        default:
            throw new NotSupportedException($"unknown request {request["do"]}");
    }
}

Task<Guid> SendAsync(JsonNode step, Scope scope)
{
    var destination = (string?)step["destination"] ?? "out";
    var (body, headers) = (BodyOf(step), step["headers"]!.ToJsonString());
    var properties = Conversions.PropertiesOf(step["properties"]);
    if ((string?)step["sender"] is { } sender)
        return scope.Context?.SendAsync(sender, destination, body, headers, properties, Schema())
            ?? scope.Connection.SendAsync(sender, destination, body, headers, properties, Schema());
    if (step["properties"] != null)
        return scope.Work!.Outbox.SendAsync(destination, body, headers, properties);
    return scope.Work!.Outbox.SendAsync(destination, body, headers);
}

// A task's type is fixed before the scenario answers, so the request "create" chooses it.
Task CallAsync(string name, UnsentMessage outgoing)
{
    static async Task WithoutResult(Task call) => await call;
    var call = ObeyAsync(name, Describe(outgoing), null);
    return (bool?)created["returns"] == true ? call : WithoutResult(call);
}

InboxHandler NewHandler() => (work, _) => ObeyAsync("try", Describe(work), new(work.Connection, work));

string Consumer() => (string)created["consumer"]!;

string? Schema() => (string?)created["options"]!["schema"];

InboxRunner CreateOnDataSource(InboxHandler handler, string? consumer = null) =>
    new(source, consumer ?? Consumer(), handler, new SuiteLog(), Configure(new()));

InboxConsumer OwnLoop(bool publishes)
{
    void Set(InboxConsumerOptions options)
    {
        options.Schema = Schema() ?? "In box";      // unlike a runner, it does not search other schemas
        options.Publisher = publishes ? (outgoing, _) => CallAsync("publish", outgoing) : null;
    }

    Task Handle(InboxWork work, DbContext? on) => ObeyAsync("try", Describe(work), new(work.Connection, work, on));

    var services = ServicesWithContext().AddSingleton(source);
    _ = onContext
        ? services.AddIdemInboxConsumer<DbContext>(Consumer(), (on, work, _) => Handle(work, on), (_, options) => Set(options))
        : services.AddIdemInboxConsumer(Consumer(), (work, _) => Handle(work, null), (_, options) => Set(options));
    return services.BuildServiceProvider().GetRequiredKeyedService<InboxConsumer>(Consumer());
}

InboxRunner CreateOnContext() => ServicesWithContext()
    .AddIdemInboxRunner<DbContext>(Consumer(),
        (context, work, _) => ObeyAsync("try", Describe(work), new(work.Connection, work, context)),
        (_, options) => Configure(options))
    .Services.BuildServiceProvider().GetRequiredKeyedService<InboxRunner>(Consumer());

IServiceCollection ServicesWithContext() => new ServiceCollection()
    .AddLogging(log => log.AddProvider(new SuiteLog())
        .AddFilter("Microsoft", LogLevel.None).AddFilter("Npgsql", LogLevel.None))
    .AddDbContext<DbContext>(options => options.UseNpgsql(ConnectionString(created["pool"]!))
        .AddInterceptors((bool?)created["pool"]!["hooks"] == true ? [new Spoiler()] : []));

InboxRunnerOptions Configure(InboxRunnerOptions options)
{
    var given = created["options"]!;
    options.Slots = (int?)given["slots"];
    options.Schema = Schema();
    options.TimeLimit = Seconds(given["time_limit"]) ?? options.TimeLimit;
    options.Grace = Seconds(given["grace"]) ?? options.Grace;
    options.PublishTimeout = Seconds(given["publish_timeout"]) ?? options.PublishTimeout;
    if ((string?)given["fingerprint"] is { } fingerprint)
        options.Fingerprint = Enum.Parse<BodyComparison>(fingerprint, ignoreCase: true);
    if ((bool)created["publishes"]!)
        options.Publisher = (outgoing, _) => CallAsync("publish", outgoing);
    options.FindId = Conversions.Finder(created["find_id"]);
    options.FindKey = Conversions.Finder(created["find_key"]);
    options.Effects = effects;
    options.PublishConcurrency = (int?)given["publish_concurrency"];
    options.SweepAfter = 2 * options.PublishTimeout;    // as in the packages that lack this option
    options.Polling = (bool?)given["polling"] ?? true;
    options.Maintain = (bool?)given["maintain"] ?? false;
    return options;
}

InboxEffect EffectOf(JsonNode given) => new(
    (outgoing, _) => CallAsync("perform", outgoing),
    (bool?)given["was_done"] == true
        ? async (outgoing, _) => (bool?)await ObeyAsync("was_done", Describe(outgoing), null)
        : null,
    Seconds(given["lease"]))
{
    Concurrency = (int?)given["concurrency"],
    PerSecond = (double?)given["per_second"],
    IdempotencyWindow = Seconds(given["idempotency_window"]),
};

InboxRelay CreateRelay() => onContext
    ? ServicesWithContext().AddIdemInboxRelay<DbContext>(Consumer(), (_, options) => ConfigureRelay(options))
        .Services.BuildServiceProvider().GetRequiredKeyedService<InboxRelay>(Consumer())
    : new(source, Consumer(), new SuiteLog(), ConfigureRelay(new()));

InboxRelayOptions ConfigureRelay(InboxRelayOptions options)
{
    var given = Configure(new());
    (options.Schema, options.Publisher, options.Effects) = (given.Schema, given.Publisher, given.Effects);
    (options.TimeLimit, options.Grace) = (given.TimeLimit, given.Grace);
    options.PublishTimeout = given.PublishTimeout;
    options.PublishConcurrency = given.PublishConcurrency;
    options.Polling = given.Polling;
    options.Maintain = given.Maintain;
    return options;
}

void Report(string what, string name)
{
    // A runner and a relay have these methods in common, but no type.
    dynamic target = relay ?? (object)runner;
    if (what == "ready")
        target.ReportSourceReady(name);
    else if (what == "waiting")
        target.ReportSourceWaiting(name);
    else
        target.ReportSourceError(new IOException("broker is away"), name);
}

async Task TransactAsync(JsonObject opened)
{
    await using var connection = await source.OpenConnectionAsync();
    await using var transaction = await connection.BeginTransactionAsync();
    await ObeyAsync("transaction", opened, new(connection));
    await transaction.CommitAsync();
}

async Task TransactOnContextAsync(JsonObject opened)
{
    await using var context = new DbContext(new DbContextOptionsBuilder().UseNpgsql(source).Options);
    await using var transaction = await context.Database.BeginTransactionAsync();
    var connection = (NpgsqlConnection)context.Database.GetDbConnection();
    await ObeyAsync("transaction", opened, new(connection, Context: context));
    await transaction.CommitAsync();
}

// Npgsql's own timeouts are off, or they would hide a missing time limit of the runner.
static string ConnectionString(JsonNode pool) =>
    Environment.ExpandEnvironmentVariables("Host=%PGHOST%;Port=%PGPORT%;Username=%PGUSER%;Database=%PGDATABASE%;") +
    $"SSL Mode=Disable;GSS Encryption Mode=Disable;Maximum Pool Size={(int?)pool["size"] ?? PoolSize};" +
    $"Timeout=0;Command Timeout={(int?)pool["query_timeout"] ?? 0};{pool["settings"]}";

// The transaction in which a callback's steps run.
internal sealed record Scope(NpgsqlConnection Connection, InboxWork? Work = null, DbContext? Context = null);

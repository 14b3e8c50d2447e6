// Runs clients/tests/packages/scenarios.json, which the Python and Node.js packages also run. scenarios.sql has the format.
using System.Net.Sockets;
using System.Text;
using System.Text.Json;
using System.Text.Json.Nodes;
using System.Transactions;
using Bookstore;
using IdemInbox;
using Microsoft.Extensions.DependencyInjection;
using Npgsql;

namespace Packages;

public class ScenariosOnExtension(ExtensionEdition edition) : ScenarioTests(edition);

public class ScenariosOnPortable(PortableEdition edition) : ScenarioTests(edition);

public class ScenariosWithEfCore(ExtensionEdition edition) : ScenarioTests(edition, efCore: true);

public abstract class ScenarioTests(Edition edition, bool efCore = false) : EditionTests(edition)
{
    static readonly Dictionary<string, JsonNode> Scenarios = JsonNode.Parse(Read("scenarios.json"))!.AsArray()
        .Where(scenario => scenario!["only"] == null || Strings(scenario["only"]).Contains("dotnet"))
        .ToDictionary(scenario => (string)scenario!["name"]!, scenario => scenario!);

    readonly List<string> published = [];
    readonly Dictionary<ConsumedMessage, JsonNode> delivered = [];
    NpgsqlConnection other = null!;

    public static TheoryData<string> Names => [.. Scenarios.Keys];

    public static IEnumerable<string> ChecklistNames => Scenarios.Keys.Where(name => Scenarios[name]["checklist"] != null);

    static string Read(string name) => File.ReadAllText(Path.Combine(AppContext.BaseDirectory, name));

    static string[] Strings(JsonNode? list) => [.. list?.AsArray().Select(item => (string)item!) ?? []];

    [Theory]
    [MemberData(nameof(Names))]
    public async Task Scenario(string name)
    {
        var scenario = Scenarios[name];
        await using var session = other = await Server.Source.OpenConnectionAsync();
        await Run(other, $"SET search_path = public, {Edition.Quoted}");
        if (await Run(other, "SELECT to_regclass('effect') IS NULL") is true)
            await Run(other, Read("scenarios.sql"));
        await Run(other, "SELECT start_scenario(), idem_register($consumer)");

        foreach (var step in scenario["steps"]!.AsArray().Select(step => step!))
        {
            if ((string?)step["check"] is { } check)
            {
                Assert.True(await Run(other, check) is true, check);
                continue;
            }
            var sql = (string?)(step["other"] ?? step["meanwhile"]);
            var meanwhile = sql == null ? Task.CompletedTask : Run(other, sql);
            var answers = step["other"] != null ? [] : step["act"] is { } message ? [await ActAsync(step, message)] : await CallAsync(step);
            await meanwhile;
            Assert.Equal(Strings(step["expect"]), answers);
        }
        Assert.Equal(Strings(scenario["effects"]), await Run(other, "SELECT effects()"));
        Assert.Equal(Strings(scenario["dead"]), await Run(other, "SELECT dead($consumer)"));
        Assert.Equal(Strings(scenario["published"]), published);
    }

    async Task<object?> Run(NpgsqlConnection connection, string sql, params string[] values)
    {
        await using var command = new NpgsqlCommand(sql.Replace("$consumer", $"'{Name}'"), connection) { CommandTimeout = 180 };
        foreach (var value in values)
            command.Parameters.AddWithValue(value);
        return await command.ExecuteScalarAsync();
    }

    async Task<string[]> CallAsync(JsonNode step)
    {
        await using var services = Configure(step).BuildServiceProvider();
        var consumer = services.GetRequiredKeyedService<InboxConsumer>(Name);
        using var scope = step["enclosed"] == null ? null : new TransactionScope(TransactionScopeAsyncFlowOption.Enabled);
        try
        {
            if (step["retry"] != null)
                return [$"{await consumer.RetryDueAsync()}"];
            if (step["sweep"] != null)
                return [$"{await consumer.SweepAsync(TimeSpan.Zero)}"];
            var results = step["batch"] is JsonArray batch
                ? await consumer.HandleBatchAsync([.. batch.Select(message => MessageOf(message!))])
                : [await consumer.HandleAsync(MessageOf(step["process"]!))];
            return [.. results.Select(result => Show(result.Verdict, result.Error == null ? result.Outcome : null))];
        }
        catch (Exception error) when (error is AggregateException or InvalidOperationException)
        {
            return [error is AggregateException ? "error" : "refused"];
        }
    }

    IServiceCollection Configure(JsonNode step)
    {
        Task Handle(InboxWork work, CancellationToken _) => step["retry"] is { } items
            ? WorkAsync(work.Connection, work.Outbox, work.Message, Show(work.Message.Body, work.Message.Headers), items)
            : WorkAsync(work.Connection, work.Outbox, work.Message, Show(work.Message.Body), delivered[work.Message]["work"]);

        void Options(IServiceProvider _, InboxConsumerOptions options)
        {
            options.Pause = TimeSpan.Zero;
            options.Attempts = (int?)step["attempts"];
            options.MaxWait = Milliseconds(step["max_wait"]);
            options.RetryFor = Milliseconds(step["retry_for"]) ?? options.RetryFor;
            options.Fingerprint = Enum.Parse<BodyComparison>((string?)step["fingerprint"] ?? "bytes", ignoreCase: true);
            options.Publisher = async (unsent, _) => published.Add((string?)step["publish"] switch
            {
                "fails" => throw new IOException(),
                "invalid" => throw new InvalidMessageException(),
                _ => Show(unsent.HasBody ? unsent.Body : null, InboxHeaders.FromJson(unsent.Headers)),
            });
        }

        var services = Server.AddTo(new ServiceCollection());
        return efCore
            ? services.AddIdemInboxConsumer<BookstoreContext>(Name, (_, work, cancellation) => Handle(work, cancellation), Options)
            : services.AddIdemInboxConsumer(Name, Handle, Options);
    }

    // ActAsync has no verdicts: after any error, the message is redelivered.
    async Task<string> ActAsync(JsonNode step, JsonNode spec)
    {
        var message = MessageOf(spec);
        try
        {
            var outcome = await Client.ActAsync(new(message.Id, Name, Show(message.Body)),
                () => WorkAsync(other, null, message, Show(message.Body), spec["work"]),
                step["was_done"] is { } done ? async () => (bool)done : null);
            return Show(outcome is Outcome.Claimed or Outcome.Duplicate ? Verdict.Ack : Verdict.Retry, outcome);
        }
        catch (Exception error) when (error is FormatException or PostgresException)
        {
            return "retry error";
        }
    }

    async Task WorkAsync(NpgsqlConnection connection, ClaimOutbox? outbox, ConsumedMessage message, string effect, JsonNode? work)
    {
        await Run(connection, "INSERT INTO effect VALUES ($1)", effect);
        foreach (var item in Strings(work))
            await (item.Split(' ', 2) switch
            {
                ["throw"] => throw new FormatException(),
                ["refuse"] => throw new SocketException((int)SocketError.ConnectionRefused),
                ["invalid"] => throw new InvalidMessageException(),
                ["later"] => throw new RetryLaterException(),
                ["send"] => outbox!.SendAsync("out", message.Body),
                ["send", "null"] => outbox!.SendWithoutBodyAsync("out"),
                ["send", "headers"] => outbox!.SendAsync("out", message.Body, InboxHeaders.ToJson(message.Headers)),
                ["swallow", var sql] => Assert.ThrowsAsync<PostgresException>(() => Run(connection, sql)),
                _ => (Task)Run(connection, item),
            });
    }

    ConsumedMessage MessageOf(JsonNode spec)
    {
        var body = (string?)spec["body"] is { } text ? Encoding.UTF8.GetBytes(text) : null;
        var headers = spec["headers"]?.AsObject().ToDictionary(header => header.Key, header => ValueOf(header.Value));
        var message = (string?)spec["stream"] is { } stream
            ? ConsumedMessage.AtPosition(stream, (long)spec["position"]!, (long?)spec["after"], body, headers)
            : new(ValueOf(spec["id"]), body, headers);
        delivered.Add(message, spec);
        return message;
    }

    static object? ValueOf(JsonNode? node) => node switch
    {
        JsonObject when node["uuid"] is { } uuid => (Guid)uuid,
        JsonObject => Convert.FromHexString((string)node["hex"]!),
        JsonValue value when value.TryGetValue(out long number) => number,
        _ => (string?)node,
    };

    static TimeSpan? Milliseconds(JsonNode? count) => count == null ? null : TimeSpan.FromMilliseconds((long)count);

    static string Show(Verdict verdict, Outcome? outcome) =>
        $"{verdict} ".ToLowerInvariant() + JsonNamingPolicy.SnakeCaseLower.ConvertName(outcome?.ToString() ?? "error");

    static string Show(byte[]? body, IReadOnlyDictionary<string, object?>? headers = null) =>
        (body == null ? "null" : Encoding.UTF8.GetString(body)) + headers?.GetValueOrDefault("h") switch
        {
            null => "",
            byte[] bytes => "|" + Convert.ToHexStringLower(bytes),
            var text => $"|{text}",
        };
}

// Runs test/clients/scenarios.json, which the Python and Node.js packages also run. scenarios.sql has the format.
using System.Text;
using System.Text.Json.Nodes;
using System.Transactions;
using IdemInbox;
using Npgsql;

namespace Packages;

public class ScenariosOnExtension(ExtensionEdition edition) : ScenarioTests(edition);

public class ScenariosOnPortable(PortableEdition edition) : ScenarioTests(edition);

public abstract class ScenarioTests(Edition edition) : EditionTests(edition)
{
    const int Attempts = 3;

    static readonly Dictionary<string, JsonNode> Scenarios = JsonNode.Parse(Read("scenarios.json"))!.AsArray()
        .Where(scenario => scenario!["only"] == null || Strings(scenario["only"]).Contains("dotnet"))
        .ToDictionary(scenario => (string)scenario!["name"]!, scenario => scenario!);

    readonly List<string> published = [];
    NpgsqlConnection other = null!;
    bool publishFailed;

    public static TheoryData<string> Names => [.. Scenarios.Keys];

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
            var sql = (string?)(step["other"] ?? step["meanwhile"]);
            var meanwhile = sql == null ? Task.CompletedTask : Run(other, sql);
            var verdicts = step["other"] == null ? await CallAsync(step) : [];
            await meanwhile;
            Assert.Equal(Strings(step["expect"]), verdicts);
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
        if (step["enclosed"] != null)
        {
            using var scope = new TransactionScope(TransactionScopeAsyncFlowOption.Enabled);
            return [(await TryAsync(step, step["process"]!)).Error is InvalidOperationException ? "refused" : "accepted"];
        }
        if (step["batch"] is not JsonArray batch)
        {
            var message = step["process"] ?? step["act"]!;
            return [await DecideAsync(step, message, await TryAsync(step, message))];
        }

        IReadOnlyList<ClaimResult> results;
        try
        {
            results = await Client.ProcessBatchAsync(
                [.. batch.Select(message => ClaimOf(step, message!))], (connection, i) => WorkAsync(connection, null, batch[i]!));
        }
        catch (NpgsqlException error)
        {
            results = [.. batch.Select(_ => new ClaimResult(null, error))];
        }
        var verdicts = new List<string>();
        foreach (var (message, result) in batch.Zip(results))
            verdicts.Add(await DecideAsync(step, message!, result));
        return [.. verdicts];
    }

    // The policy of scenarios.sql, which the other packages have built in.
    async Task<string> DecideAsync(JsonNode step, JsonNode message, ClaimResult result)
    {
        for (var failures = 0; result.Error is { } error; result = await TryAsync(step, message))
        {
            var code = (error as PostgresException)?.SqlState ?? "";
            if (step["act"] != null || publishFailed || code is ['5', '3', ..] or ['5', '7', 'P', ..] || (code == "" && error is NpgsqlException))
                return "retry error";
            if (code is ['2', '2', ..] || (code is not ("40001" or "40P01") && ++failures == Attempts))
                return await DeadLetterAsync(step, message, error.Message, error is PostgresException refusal && refusal.WasRaisedByClaim(), "error");
        }
        return result.Outcome switch
        {
            Outcome.Claimed => "ack claimed",
            Outcome.Duplicate => "ack duplicate",
            Outcome.Mismatch => await DeadLetterAsync(step, message, "mismatch", invalidId: false, "mismatch"),
            var outcome => "retry " + System.Text.Json.JsonNamingPolicy.SnakeCaseLower.ConvertName($"{outcome}"),
        };
    }

    async Task<string> DeadLetterAsync(JsonNode step, JsonNode message, string reason, bool invalidId, string outcome)
    {
        var payload = message["body"]!.ToJsonString();
        if (message["stream"] != null)
            await Client.DeadLetterPositionAsync(PositionOf(message), reason, payload);
        else
            await Client.DeadLetterAsync(invalidId ? new(Guid.NewGuid(), Name) : ClaimOf(step, message), reason, payload);
        return "dead " + outcome;
    }

    async Task<ClaimResult> TryAsync(JsonNode step, JsonNode message)
    {
        publishFailed = false;
        async Task Publish(UnsentMessage unsent, CancellationToken _)
        {
            publishFailed = step["publish"] != null;
            published.Add(publishFailed ? throw new IOException() : Encoding.UTF8.GetString(unsent.Body));
        }
        Task Work(NpgsqlConnection connection, ClaimOutbox outbox) => WorkAsync(connection, outbox, message);
        try
        {
            if (step["act"] != null)
                return new(await Client.ActAsync(ClaimOf(step, message), () => WorkAsync(other, null, message),
                    step["was_done"] is { } done ? async () => (bool)done : null));
            return new(await (message["stream"] != null
                ? Client.ProcessPositionAsync(PositionOf(message), Work, Publish) : Client.ProcessAsync(ClaimOf(step, message), Work, Publish)));
        }
        catch (Exception error)
        {
            return new(null, error);
        }
    }

    async Task WorkAsync(NpgsqlConnection connection, ClaimOutbox? outbox, JsonNode message)
    {
        var body = (string)message["body"]!;
        await Run(connection, "INSERT INTO effect VALUES ($1)", body);
        foreach (var item in Strings(message["work"]))
            await (item.Split(' ', 2) switch
            {
                ["throw"] => throw new FormatException(),
                ["send"] => outbox!.SendAsync("out", Encoding.UTF8.GetBytes(body)),
                ["swallow", var sql] => Assert.ThrowsAsync<PostgresException>(() => Run(connection, sql)),
                _ => (Task)Run(connection, item),
            });
    }

    Claim ClaimOf(JsonNode step, JsonNode message) => new(message["id"] switch
    {
        JsonObject id => (Guid)id["uuid"]!,
        JsonValue id when id.TryGetValue(out long number) => number,
        var id => (object)(string)id!,
    }, Name, (string)message["body"]!, step["max_wait"] is { } wait ? TimeSpan.FromMilliseconds((long)wait) : null);

    PositionClaim PositionOf(JsonNode message) =>
        new((string)message["stream"]!, (long)message["position"]!, Name, (long?)message["after"]);
}

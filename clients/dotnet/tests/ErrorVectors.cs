using System.Net;
using System.Net.Sockets;
using System.Text.Json.Nodes;
using IdemInbox;
using Npgsql;

namespace Packages;

// An entry of clients/tests/packages/errors.json, which the Python and Node.js packages also run.
public sealed record ErrorVector(Exception Error, string Judgment, bool IsConflict, int? After)
{
    static readonly Dictionary<string, JsonNode> Entries =
        JsonNode.Parse(File.ReadAllText(Path.Combine(AppContext.BaseDirectory, "errors.json")))!
            ["vectors"]!.AsArray().ToDictionary(entry => (string)entry!["name"]!, entry => entry!);

    public static TheoryData<string> Names => [.. Entries.Keys];

    public static ErrorVector Named(string name)
    {
        var entry = Entries[name];
        return new(Build(entry["error"]!), (string)entry["judgment"]!, entry["conflict"] != null,
            (int?)entry["after"]);
    }

    static Exception Build(JsonNode spec)
    {
        var cause = spec["cause"] is { } inner ? Build(inner) : null;
        var after = (int?)spec["after"] is { } seconds
            ? TimeSpan.FromSeconds(seconds) : default(TimeSpan?);
        return (string)spec["type"]! switch
        {
            "plain" => new FormatException("", cause),
            "refused" => new SocketException((int)SocketError.ConnectionRefused),
            "timeout" => new TimeoutException("", cause),
            "http" => new HttpRequestException("", cause, (HttpStatusCode)(int)spec["status"]!),
            "sql" => new PostgresException("", "", "", (string)spec["state"]!),
            "invalid" => new InvalidMessageException("", cause),
            "later" => new RetryLaterException("", cause) { After = after },
            "group" => new AggregateException(spec["errors"]!.AsArray().Select(x => Build(x!))),
            var type => throw new NotSupportedException(type),
        };
    }
}

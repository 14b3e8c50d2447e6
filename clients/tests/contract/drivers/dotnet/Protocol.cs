using System.Text.Json.Nodes;
using IdemInbox;
using Microsoft.Extensions.Logging;

// Converts between the suite's JSON and the package's types. ../../README.md has the protocol.
internal static class Protocol
{
    public static void Emit(string name, JsonObject fields)
    {
        fields["event"] = name;
        Console.WriteLine(fields.ToJsonString());
    }

    public static void Reply(JsonNode request, string outcome, JsonNode? value) => Emit(
        "reply", new() { ["call"] = (int)request["call"]!, ["outcome"] = outcome, ["value"] = value });

    public static string OutcomeOf(Exception error) => error switch
    {
        RunnerStoppingException => "stopped",
        UnstorableMessageException => "unstorable",
        OperationCanceledException => "cancelled",
        _ => "raised",
    };

    public static TimeSpan? Seconds(JsonNode? value) =>
        value == null ? null : TimeSpan.FromSeconds((double)value);

    public static byte[]? Bytes(JsonNode? value) =>
        value == null ? null : Convert.FromBase64String((string)value!);

    public static byte[]? BodyOf(JsonNode request) => Bytes(request["body"]);

    public static ConsumedMessage MessageOf(JsonNode request) => new(
        (string?)request["id"], BodyOf(request),
        InboxHeaders.FromJson(request["headers"]!.ToJsonString()))
    {
        Redelivered = (bool)request["redelivered"]!,
        Properties = Conversions.PropertiesOf(request["properties"]),
        Key = Conversions.KeyOf(request["message_key"]),
    };

    public static JsonObject Describe(InboxWork work) => new()
    {
        ["id"] = work.Message.Id,
        ["body"] = work.Message.Body is { } body ? Convert.ToBase64String(body) : null,
        ["headers"] = JsonNode.Parse(InboxHeaders.ToJson(work.Message.Headers)),
        ["try_number"] = work.TryNumber,
        ["properties"] = Conversions.Describe(work.Message.Properties),
        ["message_key"] = work.Message.Key,
    };

    public static JsonObject Describe(UnsentMessage outgoing) => new()
    {
        ["id"] = outgoing.Id.ToString(),
        ["body"] = outgoing.HasBody ? Convert.ToBase64String(outgoing.Body) : null,
        ["headers"] = JsonNode.Parse(outgoing.Headers ?? "{}"),
        ["destination"] = outgoing.Destination,
        ["properties"] = Conversions.Describe(outgoing.Properties),
        ["idempotency_key"] = outgoing.IdempotencyKey,
    };

    public static Exception ErrorOf(JsonNode step, Exception? last)
    {
        var text = (string?)step["text"];
        var error = (string?)step["kind"] switch
        {
            "last" => last!,
            "invalid" => new InvalidMessageException(text),
            "later" => new RetryLaterException(text) { After = Seconds(step["after"]) },
            _ => new InvalidOperationException(text),
        };
        return (string?)step["within"] switch
        {
            "group" => new AggregateException(error),
            "cause" => new InvalidOperationException("outer", error),
            _ => error,
        };
    }
}

internal sealed class SuiteLog : ILogger, ILoggerProvider
{
    public void Log<TState>(
        LogLevel logLevel, EventId eventId, TState state, Exception? exception,
        Func<TState, Exception?, string> formatter) => Protocol.Emit("log", new()
        {
            ["level"] = logLevel == LogLevel.Information ? "info" : logLevel.ToString().ToLowerInvariant(),
            ["text"] = formatter(state, exception),
        });

    public bool IsEnabled(LogLevel logLevel) => logLevel >= LogLevel.Information;

    public IDisposable? BeginScope<TState>(TState state) where TState : notnull => null;

    public ILogger CreateLogger(string categoryName) => this;

    public void Dispose()
    {
    }
}

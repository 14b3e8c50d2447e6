using System.Text.Json;
using System.Text.Json.Nodes;
using IdemInbox;

// Converts keys, properties and results between the protocol and the package's types.
internal static class Conversions
{
    public static string SnakeCase(Enum value) => JsonNamingPolicy.SnakeCaseLower.ConvertName($"{value}");

    public static string? KeyOf(JsonNode? key) =>
        key is JsonObject ? ConsumedMessage.KeyOf(Protocol.Bytes(key["base64"])) : (string?)key;

    public static Func<ConsumedMessage, object?>? Finder(JsonNode? header) => header == null ? null
        : message => message.Headers.GetValueOrDefault((string)header!) switch
        {
            "throw" => throw new InvalidOperationException("the header says so"),
            var value => value,
        };

    public static InboxProperties PropertiesOf(JsonNode? given) => given == null ? new() : new()
    {
        RoutingKey = (string?)given["routing_key"],
        Exchange = (string?)given["exchange"],
        Type = (string?)given["type"],
        ContentType = (string?)given["content_type"],
        CorrelationId = (string?)given["correlation_id"],
        ReplyTo = (string?)given["reply_to"],
        Timestamp = (long?)given["timestamp"] is { } time
            ? DateTimeOffset.FromUnixTimeMilliseconds(time) : null,
        Topic = (string?)given["topic"],
        Partition = (int?)given["partition"],
        Offset = (long?)given["offset"],
        Key = Protocol.Bytes(given["key"]),
        RepeatedHeaders = given["repeated_headers"]?.AsObject().ToDictionary(
            header => header.Key, IReadOnlyList<object?> (header) => header.Value.Deserialize<string[]>()!),
        OrderingKey = (string?)given["ordering_key"],
        IsEffect = (bool?)given["is_effect"] == true,
        IdName = (string?)given["id_name"],
    };

    public static JsonObject Describe(InboxProperties properties) => new()
    {
        ["routing_key"] = properties.RoutingKey,
        ["exchange"] = properties.Exchange,
        ["type"] = properties.Type,
        ["content_type"] = properties.ContentType,
        ["correlation_id"] = properties.CorrelationId,
        ["reply_to"] = properties.ReplyTo,
        ["timestamp"] = properties.Timestamp?.ToUnixTimeMilliseconds(),
        ["topic"] = properties.Topic,
        ["partition"] = properties.Partition,
        ["offset"] = properties.Offset,
        ["key"] = properties.Key is { } key ? Convert.ToBase64String(key) : null,
        ["repeated_headers"] = properties.RepeatedHeaders is { } repeated
            ? JsonSerializer.SerializeToNode(repeated) : null,
        ["ordering_key"] = properties.OrderingKey,
        ["id_name"] = properties.IdName,
    };

    private static readonly JsonSerializerOptions PythonsNames = new() { PropertyNamingPolicy = JsonNamingPolicy.SnakeCaseLower };

    public static JsonNode? Describe(OutboxMetrics metrics) => JsonSerializer.SerializeToNode(metrics, PythonsNames);

    public static JsonObject Describe(RunnerStatus status) =>
        new() { ["state"] = SnakeCase(status.State), ["detail"] = status.Detail };

    public static JsonObject Describe(InboxTryResult result) => new()
    {
        ["outcome"] = SnakeCase(result.Outcome),
        ["sent"] = new JsonArray([.. result.Sent.Select(Protocol.Describe)]),
    };
}

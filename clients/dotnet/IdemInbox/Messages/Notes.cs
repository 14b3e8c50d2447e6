using System.Text;

namespace IdemInbox;

// The entries that all packages add to a message's stored headers, and hide from their users:
//
//     {"tenant": "a", "$idem_key": "order 7", "$idem_properties": {"type": "paid"}}
internal static class Notes
{
    public const string Properties = "$idem_properties";
    public const string Key = "$idem_key";
    public const string NoId = "$idem_no_id";
    public const string Send = "$idem_send";

    private static readonly long Earliest = DateTimeOffset.MinValue.ToUnixTimeMilliseconds();
    private static readonly long Latest = DateTimeOffset.MaxValue.ToUnixTimeMilliseconds();

    public static bool IsNote(string name) => name is Properties or Key or NoId or Send;

    public static Dictionary<string, object?> FromProperties(InboxProperties properties)
    {
        (string Name, object? Value)[] fields =
        [
            ("routing_key", properties.RoutingKey),
            ("exchange", properties.Exchange),
            ("type", properties.Type),
            ("content_type", properties.ContentType),
            ("correlation_id", properties.CorrelationId),
            ("reply_to", properties.ReplyTo),
            ("timestamp", properties.Timestamp?.ToUnixTimeMilliseconds()),
            ("topic", properties.Topic),
            ("partition", (long?)properties.Partition),
            ("offset", properties.Offset),
            ("key", properties.Key),
            ("repeated_headers", properties.RepeatedHeaders is { Count: > 0 } repeated
                ? repeated.ToDictionary(header => header.Key, header => header.Value.ToList())
                : null),
        ];
        return fields.Where(field => field.Value != null).ToDictionary();
    }

    // Any program may have written the note, so what has the wrong type is left out.
    public static InboxProperties ToProperties(object? note)
    {
        if (note is not Dictionary<string, object?> fields)
            return InboxProperties.None;
        object? Field(string name) => fields.GetValueOrDefault(name);
        return new()
        {
            RoutingKey = AsText(Field("routing_key")),
            Exchange = AsText(Field("exchange")),
            Type = AsText(Field("type")),
            ContentType = AsText(Field("content_type")),
            CorrelationId = AsText(Field("correlation_id")),
            ReplyTo = AsText(Field("reply_to")),
            Timestamp = Field("timestamp") is long time && time >= Earliest && time <= Latest
                ? DateTimeOffset.FromUnixTimeMilliseconds(time) : null,
            Topic = AsText(Field("topic")),
            Partition = Field("partition") is long partition and >= int.MinValue and <= int.MaxValue
                ? (int)partition : null,
            Offset = Field("offset") as long?,
            Key = Field("key") is string key ? Encoding.UTF8.GetBytes(key) : Field("key") as byte[],
            RepeatedHeaders = (Field("repeated_headers") as Dictionary<string, object?>)
                ?.Where(header => header.Value is List<object?>)
                .ToDictionary(header => header.Key, header => (IReadOnlyList<object?>)header.Value!),
        };
    }

    // Text that PostgreSQL cannot hold is stored as bytes, and Kafka's headers always are bytes.
    public static string? AsText(object? value) =>
        value is byte[] bytes ? Encoding.UTF8.GetString(bytes) : value as string;
}

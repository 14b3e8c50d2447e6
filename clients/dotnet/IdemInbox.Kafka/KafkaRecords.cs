using System.Globalization;
using System.Text;
using System.Text.Json;
using System.Text.Unicode;
using Confluent.Kafka;

namespace IdemInbox;

// Converts Kafka's records to messages and back. Ids and keys are the same as in Python.
internal static class KafkaRecords
{
    public static ConsumedMessage ToMessage(ConsumeResult<byte[]?, byte[]?> record, bool redelivered)
    {
        var values = record.Message.Headers.ToLookup(
            header => header.Key, header => Decode(header.GetValueBytes()));
        var headers = values.ToDictionary(each => each.Key, each => each.Last());
        var repeated = values.Where(each => each.Count() > 1)
            .ToDictionary(each => each.Key, IReadOnlyList<object?> (each) => [.. each]);
        var key = record.Message.Key;
        return new(IdOf(record, headers), record.Message.Value, headers)
        {
            Redelivered = redelivered,
            Key = key is null or []
                ? null
                : ConsumedMessage.KeyOf((byte[])[.. Encoding.UTF8.GetBytes($"{record.Topic}/"), .. key]),
            Properties = new()
            {
                Topic = record.Topic,
                Partition = record.Partition.Value,
                Offset = record.Offset.Value,
                Key = key,
                Timestamp = ToTime(record.Message.Timestamp.UnixTimestampMs),
                Type = headers.Text("type") ?? headers.Text("ce_type"),
                ContentType = headers.Text("content-type"),
                CorrelationId = headers.Text("correlation_id"),
                ReplyTo = headers.Text("reply_to"),
                RepeatedHeaders = repeated.Count > 0 ? repeated : null,
            },
        };
    }

    public static Message<byte[]?, byte[]?> ToRecord(UnsentMessage message, Dictionary<string, object?> given)
    {
        if (!KafkaSettings.IsTopicName(message.Destination))
            throw new InvalidMessageException("The destination is not a valid name for a topic.");
        var properties = message.Properties;
        var headers = new Headers();
        foreach (var (name, value) in given)
            headers.Add(name, Encode(value));
        if (properties.RepeatedHeaders is { } repeated)
            foreach (var (name, values) in repeated)
                headers.Replace(name, values);
        (string, string?)[] own =
        [
            ("type", properties.Type), ("content-type", properties.ContentType),
            ("correlation_id", properties.CorrelationId), ("reply_to", properties.ReplyTo),
            ("message_id", $"{message.Id}"),
        ];
        foreach (var (name, value) in own)
            if (value != null)
                headers.Replace(name, [value]);
        return new()
        {
            Key = properties.Key ?? Encode(properties.OrderingKey),
            Value = message.HasBody ? message.Body : null,
            Headers = headers,
            Timestamp = properties.Timestamp is { } time && time > DateTimeOffset.UnixEpoch
                ? new(time)
                : Timestamp.Default,
        };
    }

    private static string? IdOf(ConsumeResult<byte[]?, byte[]?> record, Dictionary<string, object?> headers)
    {
        if (headers.Text("ce_source") is { Length: > 0 } source && headers.Text("ce_id") is { Length: > 0 } id)
            return $"[\"{Escape(source)}\", \"{Escape(id)}\"]";
        // If it is unusable, the runner parks the record. Its offset would not reveal a second copy.
        if (headers.ContainsKey("message_id"))
            return headers.Text("message_id");
        return string.Create(
            CultureInfo.InvariantCulture,
            $"{record.Topic}/{record.Partition.Value}/{record.Offset.Value}/{record.Message.Timestamp.UnixTimestampMs}");
    }

    // As idem_cloudevent_id() writes a string. System.Text.Json would escape more.
    private static string Escape(string text) => string.Concat(text.Select(letter => letter switch
    {
        '"' or '\\' => $@"\{letter}",
        '\b' => @"\b",
        '\f' => @"\f",
        '\n' => @"\n",
        '\r' => @"\r",
        '\t' => @"\t",
        < ' ' => $@"\u{(int)letter:x4}",
        _ => $"{letter}",
    }));

    private static string? Text(this Dictionary<string, object?> headers, string name) =>
        headers.GetValueOrDefault(name) as string;

    private static void Replace(this Headers headers, string name, IEnumerable<object?> values)
    {
        headers.Remove(name);
        foreach (var value in values)
            headers.Add(name, Encode(value));
    }

    private static object? Decode(byte[]? value) =>
        value != null && Utf8.IsValid(value) && !value.Contains((byte)0) ? Encoding.UTF8.GetString(value) : value;

    private static byte[]? Encode(object? value) => value switch
    {
        null => null,
        byte[] bytes => bytes,
        string text => Encoding.UTF8.GetBytes(text),
        _ => JsonSerializer.SerializeToUtf8Bytes(value),
    };

    // A producer that counts nanoseconds is out of range.
    private static DateTimeOffset? ToTime(long milliseconds) =>
        milliseconds >= 0 && milliseconds <= DateTimeOffset.MaxValue.ToUnixTimeMilliseconds()
            ? DateTimeOffset.FromUnixTimeMilliseconds(milliseconds)
            : null;
}

using System.Text.Json;

namespace IdemInbox;

// Adds the note to an outgoing message's headers, and takes it out again. The user's own entries
// are copied as text, so that no value changes on the way.
internal static class OutgoingHeaders
{
    // The header in which the packaged publishers pass the key on, for the receiver's FindKey.
    private const string OrderingHeader = "idem-ordering-key";

    // Members of the note that no incoming message has. The second marks a message as an effect.
    private const string OrderingKey = "ordering_key", IdempotencyKey = "idempotency_key", IdName = "id_name";

    public static Dictionary<string, object?> ToPublish(UnsentMessage message)
    {
        var headers = InboxHeaders.FromJson(message.Headers);
        if (message.Properties.OrderingKey is { } key)
            headers[OrderingHeader] = key;
        return headers;
    }

    public static string? Encode(
        string destination, string? headers, InboxProperties? properties, string? idempotencyKey)
    {
        var note = properties == null ? [] : Notes.FromProperties(Validated(properties, destination));
        if (properties?.OrderingKey is { } key)
            note[OrderingKey] = key;
        if (properties?.IdName is { } name)
            note[IdName] = name;
        if (idempotencyKey != null)
            note[IdempotencyKey] = idempotencyKey;
        if (note.Count == 0 && !MayHaveNotes(headers))
            return headers;
        if (Split(headers ?? "{}") is not { } entries)
            return headers;     // the database says what is wrong with them

        entries.RemoveAll(entry => Notes.IsNote(entry.Name));
        if (note.Count > 0)
            entries.Add(Entry.Of(Notes.Send, note));
        return Join(entries);
    }

    public static UnsentMessage Decode(UnsentMessage stored)
    {
        if (!MayHaveNotes(stored.Headers) || Split(stored.Headers!) is not { } entries)
            return stored;
        var note = InboxHeaders.FromJson(Join(entries.Where(entry => entry.Name == Notes.Send)))
            .GetValueOrDefault(Notes.Send) as Dictionary<string, object?>;
        entries.RemoveAll(entry => Notes.IsNote(entry.Name));
        var message = stored with
        {
            Headers = entries.Count == 0 ? null : Join(entries),
            Properties = note?.GetValueOrDefault(OrderingKey) is string key
                ? Notes.ToProperties(note) with { OrderingKey = key }
                : Notes.ToProperties(note),
        };
        return note?.GetValueOrDefault(IdempotencyKey) is string mark
            ? message with { IdempotencyKey = Sql.IsId(mark) ? mark : $"{stored.Id}" }
            : message;
    }

    // Forwarding an incoming message's properties must not send it back to where it came from.
    private static InboxProperties Validated(InboxProperties properties, string destination)
    {
        if ((properties.RoutingKey ?? destination) != destination
            || (properties.Topic ?? destination) != destination)
            throw new ArgumentException(
                "The destination is an outgoing message's routing key or topic. " +
                "Leave RoutingKey and Topic null.", nameof(properties));
        if (properties.Partition != null || properties.Offset != null)
            throw new ArgumentException(
                "An outgoing message cannot set its partition or offset. Give it a Key instead.",
                nameof(properties));
        if (properties.OrderingKey is { } key && !Sql.IsId(key))
            throw new ArgumentException(
                $"An OrderingKey is text of 1 to {Sql.MaxIdBytes} bytes without NUL. Leave it null for no order.",
                nameof(properties));
        if (properties.IdName is { } name && !Sql.IsId(name))
            throw new ArgumentException(
                $"An IdName is text of 1 to {Sql.MaxIdBytes} bytes without NUL. Leave it null for a random id.",
                nameof(properties));
        return properties;
    }

    // A name can also be spelled with escapes.
    private static bool MayHaveNotes(string? headers) =>
        headers != null && (headers.Contains("$idem_") || headers.Contains("\\u"));

    // Null unless the text is a JSON object.
    private static List<Entry>? Split(string headers)
    {
        try
        {
            using var json = JsonDocument.Parse(headers, new() { MaxDepth = InboxHeaders.MaxReadDepth });
            return [.. json.RootElement.EnumerateObject()
                .Select(entry => new Entry(entry.Name, entry.ToString()))];
        }
        catch (Exception error) when (
            error is JsonException or InvalidOperationException or ArgumentException)
        {
            return null;
        }
    }

    private static string Join(IEnumerable<Entry> entries) =>
        "{" + string.Join(", ", entries.Select(entry => entry.Json)) + "}";

    // Json has the form "name": value.
    private sealed record Entry(string Name, string Json)
    {
        public static Entry Of(string name, object? value) =>
            new(name, InboxHeaders.Encode([new(name, value)], strict: false)[1..^1]);
    }
}

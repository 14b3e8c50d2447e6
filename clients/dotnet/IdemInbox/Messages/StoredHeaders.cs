using System.Collections;
using System.Globalization;

namespace IdemInbox;

// The headers of a stored message. Besides the sender's, they hold notes that let a retry see what
// the first try saw. JSON has only one kind of number and no dates, so one note lists the values'
// types, in the shape of the headers:
//
//     {"tenant": 7, "route": ["a", 2], "$idem_types": {"tenant": "Int32", "route": [null, "Byte"]}}
internal static class StoredHeaders
{
    private const string Types = "$idem_types", NoBody = "$idem_no_body";

    // The other packages' note that the body was a string.
    private const string TextBody = "$idem_text";

    private static readonly CultureInfo Invariant = CultureInfo.InvariantCulture;

    private static readonly Dictionary<string, Func<string, object>> Parsers = new()
    {
        [nameof(SByte)] = Parse<sbyte>,
        [nameof(Byte)] = Parse<byte>,
        [nameof(Int16)] = Parse<short>,
        [nameof(UInt16)] = Parse<ushort>,
        [nameof(Int32)] = Parse<int>,
        [nameof(UInt32)] = Parse<uint>,
        [nameof(UInt64)] = Parse<ulong>,
        [nameof(Single)] = Parse<float>,
        [nameof(Double)] = Parse<double>,
        [nameof(Decimal)] = Parse<decimal>,
        [nameof(Guid)] = Parse<Guid>,
        [nameof(TimeSpan)] = Parse<TimeSpan>,
        [nameof(DateTimeOffset)] = Parse<DateTimeOffset>,
        [nameof(DateTime)] = text => DateTime.Parse(text, Invariant, DateTimeStyles.RoundtripKind),
    };

    // Null if there is nothing to store.
    public static string? Encode(ConsumedMessage message, bool withoutBody, bool withoutId = false)
    {
        // A sender must not be able to forge a note.
        var stored = message.Headers
            .Where(header => header.Key is not (Types or NoBody or TextBody) && !Notes.IsNote(header.Key))
            .ToDictionary();
        if (TypesOf(stored, depth: 0) is { } types)
            stored[Types] = types;
        if (message.Properties != InboxProperties.None)
            stored[Notes.Properties] = Notes.FromProperties(message.Properties);
        if (message.Key != null || message.PrecedesFresh)
            stored[Notes.Key] = message.Key ?? CatchUp.Unkeyed;
        if (withoutId)
            stored[Notes.NoId] = Sql.IsText(message.Id) ? message.Id : "";
        if (withoutBody)
            stored[NoBody] = true;
        return stored.Count == 0 ? null : InboxHeaders.Encode(stored, strict: false);
    }

    public static ConsumedMessage Decode(string id, byte[]? body, string? json, out string? ownId)
    {
        var headers = InboxHeaders.FromJson(json);
        headers.Remove(TextBody);
        headers.Remove(NoBody, out var withoutBody);
        headers.Remove(Notes.Send);
        headers.Remove(Notes.Properties, out var properties);
        headers.Remove(Notes.Key, out var key);
        headers.Remove(Notes.NoId, out var noId);
        ownId = noId as string;
        if (headers.Remove(Types, out var types))
            Restore(headers, types);
        return new(id, withoutBody is true && body is [] ? null : body, headers)
        {
            Properties = Notes.ToProperties(properties),
            Key = key as string,
            PrecedesFresh = key is CatchUp.Unkeyed,
        };
    }

    // Null if the value needs no note.
    private static object? TypesOf(object? value, int depth)
    {
        switch (value)
        {
            case null or byte[]:
            case double number when !double.IsFinite(number):
            case float small when !float.IsFinite(small):
                return null;
            case IDictionary fields when depth < InboxHeaders.MaxDepth:
                var byName = new Dictionary<string, object?>();
                foreach (var name in fields.Keys)
                    if (TypesOf(fields[name], depth + 1) is { } type)
                        byName[$"{name}"] = type;
                return byName.Count > 0 ? byName : null;
            case IList items when depth < InboxHeaders.MaxDepth:
                var byIndex = items.Cast<object?>().Select(x => TypesOf(x, depth + 1)).ToList();
                return byIndex.Exists(type => type != null) ? byIndex : null;
            default:
                return Parsers.ContainsKey(value.GetType().Name) ? value.GetType().Name : null;
        }
    }

    private static object? Restore(object? value, object? types)
    {
        switch (value, types)
        {
            case (Dictionary<string, object?> fields, Dictionary<string, object?> byName):
                foreach (var (name, type) in byName.Where(note => fields.ContainsKey(note.Key)))
                    fields[name] = Restore(fields[name], type);
                return fields;
            case (List<object?> items, List<object?> byIndex) when items.Count == byIndex.Count:
                return items.Zip(byIndex, Restore).ToList();
            case (not null, string type) when Parsers.TryGetValue(type, out var parse):
                try
                {
                    return parse(Convert.ToString(value, Invariant)!);
                }
                catch (Exception error) when (error is FormatException or OverflowException)
                {
                    return value;   // another program stored the note
                }
            default:
                return value;
        }
    }

    private static object Parse<T>(string text) where T : IParsable<T> => T.Parse(text, Invariant);
}

using System.Buffers.Text;
using System.Collections;
using System.Globalization;
using System.Text;
using System.Text.Json;
using System.Text.Json.Nodes;

namespace IdemInbox;

/// <summary>Converts a broker's headers to and from the JSON object that the inbox stores. Bytes stay bytes.</summary>
public static class InboxHeaders
{
    internal const int MaxDepth = 32, MaxReadDepth = 1000;

    private const string BytesKey = "$idem_bytes";

    /// <summary>For the headers that a <see cref="ClaimOutbox"/> sends.</summary>
    /// <param name="headers">Strings, bytes, numbers, booleans, nulls, and lists and dictionaries of them.</param>
    /// <exception cref="ArgumentException">A value would not arrive as it is.</exception>
    public static string ToJson(IEnumerable<KeyValuePair<string, object?>> headers) => Encode(headers, strict: true);

    /// <summary>
    /// For <see cref="UnsentMessage.Headers"/>. A value is a string, byte[], long, double, bool, null, list or dictionary.
    /// </summary>
    public static Dictionary<string, object?> FromJson(string? json) =>
        json != null && JsonNode.Parse(json, documentOptions: new() { MaxDepth = MaxReadDepth }) is JsonObject headers ? Decode(headers) : [];

    // Incoming headers must not prevent storing their message, so unless strict, what JSON lacks becomes text.
    internal static string Encode(IEnumerable<KeyValuePair<string, object?>> headers, bool strict) =>
        EncodeObject(headers.Select(header => (header.Key, header.Value)), strict, 0).ToJsonString();

    private static JsonObject EncodeObject(IEnumerable<(string Key, object? Value)> fields, bool strict, int depth)
    {
        var result = new JsonObject();
        foreach (var (key, value) in fields)
        {
            if (strict && (!Sql.IsText(key) || result.ContainsKey(key)))
                throw new ArgumentException($"The header name \"{ErrorText.Printable(key, 200)}\" is repeated or is not text.");
            result[Sql.IsText(key) ? key : ErrorText.Printable(key, key.Length)] = EncodeValue(value, strict, depth + 1);
        }
        return result;
    }

    private static JsonNode? EncodeValue(object? value, bool strict, int depth) => value switch
    {
        null => null,
        string text when Sql.IsText(text) => text,
        string text when !strict => Bytes(Encoding.UTF8.GetBytes(text)),
        byte[] bytes => Bytes(bytes),
        ReadOnlyMemory<byte> bytes => Bytes(bytes.Span),
        Memory<byte> bytes => Bytes(bytes.Span),
        ArraySegment<byte> bytes => Bytes(bytes),
        bool flag => flag,
        sbyte or byte or short or ushort or int or uint or long => Convert.ToInt64(value, CultureInfo.InvariantCulture),
        double number when double.IsFinite(number) => number,
        float number when float.IsFinite(number) => (double)number,
        IDictionary fields when depth < MaxDepth => EncodeObject(fields.Keys.Cast<object>().Select(key => ($"{key}", fields[key])), strict, depth),
        IList items when depth < MaxDepth => new JsonArray([.. items.Cast<object?>().Select(item => EncodeValue(item, strict, depth + 1))]),
        _ when strict => throw new ArgumentException($"A header cannot hold this {value.GetType().Name}. Convert it to text or bytes."),
        DateTime or DateTimeOffset => ((IFormattable)value).ToString("O", CultureInfo.InvariantCulture),
        _ => EncodeValue(Convert.ToString(value, CultureInfo.InvariantCulture), strict, depth),
    };

    private static JsonObject Bytes(ReadOnlySpan<byte> bytes) => new() { [BytesKey] = Convert.ToBase64String(bytes) };

    private static Dictionary<string, object?> Decode(JsonObject fields) =>
        fields.ToDictionary(field => field.Key, field => DecodeValue(field.Value));

    private static object? DecodeValue(JsonNode? node) => node switch
    {
        null => null,
        JsonObject { Count: 1 } one when DecodeText(one[BytesKey]) is { } text && Base64.IsValid(text) => Convert.FromBase64String(text),
        JsonObject fields => Decode(fields),
        JsonArray items => items.Select(DecodeValue).ToList(),
        JsonValue value when value.TryGetValue(out long number) => number,
        JsonValue value when value.TryGetValue(out double number) => number,
        JsonValue value when value.TryGetValue(out bool flag) => flag,
        _ => node.ToString(),
    };

    private static string? DecodeText(JsonNode? node) => node?.GetValueKind() == JsonValueKind.String ? node.ToString() : null;
}

using System.Text;
using System.Text.Json;
using System.Text.RegularExpressions;
using Npgsql;

namespace IdemInbox;

// A stored message that was taken for a try. WasReported is false if the process that made the
// previous try died. OwnId is set if it was parked whole for lack of a valid id.
internal sealed partial record Letter(
    ConsumedMessage Message, bool HasContent, string Reason, int TryNumber, bool IsLast,
    bool WasReported, string? OwnId)
{
    public const string SubstitutePrefix = "substitute:";

    // Under a substitute id, the claim could not tell that the work has been done.
    public bool CanBeTried =>
        HasContent && !Message.Id.StartsWith(SubstitutePrefix, StringComparison.Ordinal);

    public bool AwaitsId => HasContent && !CanBeTried && OwnId != null;

    public static InvalidMessageException Incomplete() =>
        new("The dead letter lacks its body or its own id, so it has to be published again.");

    public static async Task<List<Letter>> ReadAsync(
        NpgsqlConnection connection, string call, NpgsqlParameter[] parameters,
        CancellationToken cancellation)
    {
        await using var command = connection.Command(
            "SELECT message_id, body, headers::text, payload::text, reason, failures, " +
            $"is_last, was_reported FROM {call}", parameters);
        await using var row = await command.ExecuteReaderAsync(cancellation);
        var letters = new List<Letter>();
        while (await row.ReadAsync(cancellation))
        {
            var body = row[1] as byte[] ?? Decode(row[3] as string);
            var message = StoredHeaders.Decode(row.GetString(0), body, row[2] as string, out var ownId);
            letters.Add(new(
                message, HasContent: body != null, Reason: row[4] as string ?? "",
                TryNumber: row.GetInt32(5) + 1, IsLast: row.GetBoolean(6),
                WasReported: row.GetBoolean(7), ownId));
        }
        return letters;
    }

    // A string is the result of encode(body, 'escape') if it can be, and otherwise the body's text.
    // Other JSON is the body.
    private static byte[]? Decode(string? payload)
    {
        if (payload is not ['"', ..])
            return payload == null ? null : Encoding.UTF8.GetBytes(payload);
        using var json = JsonDocument.Parse(payload);
        var text = json.RootElement.GetString()!;
        if (!Ascii.IsValid(text) || Escape().Replace(text, "").Contains('\\'))
            return Encoding.UTF8.GetBytes(text);
        return Encoding.Latin1.GetBytes(Escape().Replace(text,
            escape => escape.Length == 2 ? "\\" : $"{(char)Convert.ToByte(escape.Value[1..], 8)}"));
    }

    [GeneratedRegex(@"\\(?:\\|000|[23][0-7][0-7])")]
    private static partial Regex Escape();
}

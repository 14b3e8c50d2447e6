using Npgsql;

namespace IdemInbox;

// A stored message that was taken for a try. WasReported is false if the process that made the
// previous try died. OwnId is set if it was parked whole for lack of a valid id.
internal sealed record Letter(
    ConsumedMessage Message, bool HasContent, string Reason, int TryNumber, bool IsLast,
    bool WasReported, string? OwnId)
{
    public const string SubstitutePrefix = "substitute:";

    // A payload that is a string is the result of encode(body, 'escape') if it can be, and otherwise the
    // body's text. Other JSON is the body. decode() would fail the whole take on any other string.
    private const string Body = """
        coalesce(body, CASE WHEN jsonb_typeof(payload) <> 'string' THEN convert_to(payload::text, 'UTF8')
            WHEN payload #>> '{}' ~ $r$^(?:[\x01-\x5b\x5d-\x7f]|\\\\|\\000|\\[23][0-7][0-7])*$$r$
                THEN decode(payload #>> '{}', 'escape')
            ELSE convert_to(payload #>> '{}', 'UTF8') END)
        """;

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
            $"SELECT message_id, {Body}, headers::text, reason, failures, is_last, was_reported FROM {call}", parameters);
        await using var row = await command.ExecuteReaderAsync(cancellation);
        var letters = new List<Letter>();
        while (await row.ReadAsync(cancellation))
        {
            var body = row[1] as byte[];
            var message = StoredHeaders.Decode(row.GetString(0), body, row[2] as string, out var ownId);
            letters.Add(new(
                message, HasContent: body != null, Reason: row[3] as string ?? "",
                TryNumber: row.GetInt32(4) + 1, IsLast: row.GetBoolean(5),
                WasReported: row.GetBoolean(6), ownId));
        }
        return letters;
    }
}

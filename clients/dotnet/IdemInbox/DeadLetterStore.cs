using System.Text;
using System.Text.Json;
using System.Text.RegularExpressions;
using Npgsql;

namespace IdemInbox;

// Stores a consumer's dead letters, and takes those that are due.
internal sealed partial class DeadLetterStore(IConsumerDatabase database, string consumer, string? schema, ConsumerLog log)
{
    public const string SubstitutePrefix = "substitute:";

    // How all packages pass a body to the functions that take a JSON payload.
    private const string Payload = "to_jsonb(encode($4, 'escape'))";

    private readonly string prefix = Sql.Prefix(schema);

    // Without an error, the message is a mismatch. The verdict is Dead only if the message has been stored.
    public Task<InboxResult> StoreAsync(PendingMessage pending, Exception? error, CancellationToken cancellation) =>
        database.UseAsync<InboxResult>(async connection =>
        {
            var (message, reason) = (pending.Message, error?.Describe() ?? "mismatch");
            Task<object?> RunAsync(string call, string id, string why, params NpgsqlParameter[] more) => connection.InTransactionAsync(
                () => connection.ScalarAsync($"SELECT {prefix}{call}",
                    [Sql.Text(id), Sql.Text(consumer), Sql.Text(why), Sql.Bytes(message.Body), .. more], cancellation), cancellation);

            bool? stored = null;
            if (message.Stream != null)
            {
                var outcome = Sql.ToOutcome(await RunAsync($"idem_dead_position($1, $5, $2, $3, {Payload}, $6)::text",
                    message.Stream, reason, Sql.Bigint(message.Position), Sql.Bigint(message.After)));
                if (outcome is not (Outcome.Claimed or Outcome.Duplicate))
                    return new(Verdict.Retry, outcome, error);
                stored = outcome == Outcome.Claimed;
            }
            else if (pending.HasValidId)
            {
                // The body is sent once, unless the fingerprint is of something else.
                var (content, more) = pending.Content == message.Body ? ("$4", []) : ("$7", new[] { Sql.Bytes(pending.Content) });
                if (await IsAvailableAsync(connection, cancellation))
                    stored = await UnlessInvalidAsync(RunAsync($"idem_fail($1, $2, $3, $4, $5, {pending.Fingerprint(content)}, $6)", message.Id, reason,
                        [Sql.Jsonb(message.Headers.Count == 0 ? null : InboxHeaders.Encode(message.Headers, strict: false)),
                            Sql.Value(error?.Kind() != ErrorKind.Invalid), .. more]));
                // On a known id, idem_dead() could replace the payload of an earlier mismatch.
                stored ??= await UnlessInvalidAsync(RunAsync($"idem_dead($1, $2, $3, {Payload})" + (error == null ? ""
                    : $" WHERE NOT EXISTS (SELECT FROM {prefix}idem_status($1, $2) WHERE state <> 'abandoned')"), message.Id, reason));
                if (error == null && stored != null)
                    return new(Verdict.Dead, Outcome.Mismatch);
            }

            // Another copy has been processed meanwhile. A redelivery tells whether it had the same content.
            if (stored == false && pending.Outcome != null && !ClaimTransaction.WasEnded(error))
                return new(Verdict.Retry, Error: error);
            if (stored != true)
                await RunAsync($"idem_dead($1, $2, $3, {Payload})", SubstitutePrefix + Guid.NewGuid(),
                    $"id '{MessageErrors.Printable(message.Id, 1100)}': {reason}");
            pending.CommittedByHandler = stored == false && ClaimTransaction.WasEnded(error);
            return new(Verdict.Dead, error == null ? Outcome.Mismatch : null, error);
        }, cancellation);

    // Keeps the stored content. False if the letter has been settled meanwhile.
    public Task<bool> FailAgainAsync(string id, string reason, bool retry, CancellationToken cancellation) =>
        database.UseAsync(async connection => await connection.InTransactionAsync(() => connection.ScalarAsync(
            $"SELECT {prefix}idem_fail($1, $2, $3, NULL, retry => $4)",
            [Sql.Text(id), Sql.Text(consumer), Sql.Text(reason), Sql.Value(retry)], cancellation), cancellation) is true, cancellation);

    // One at a time, so that a letter that is slow or kills the process costs no other letter a try.
    public Task<(ConsumedMessage Message, string Reason)?> TakeAsync(CancellationToken cancellation) =>
        database.UseAsync(async connection => await IsAvailableAsync(connection, cancellation)
            ? await connection.InTransactionAsync(() => ReadNextAsync(connection, cancellation), cancellation) : null, cancellation);

    private async Task<(ConsumedMessage Message, string Reason)?> ReadNextAsync(NpgsqlConnection connection, CancellationToken cancellation)
    {
        await using var command = connection.Command(
            $"SELECT message_id, body, headers::text, payload::text, reason FROM {prefix}idem_retry_next($1, 1)", [Sql.Text(consumer)]);
        await using var row = await command.ExecuteReaderAsync(cancellation);
        if (!await row.ReadAsync(cancellation))
            return null;
        var headers = InboxHeaders.FromJson(row[2] as string);
        headers.Remove("$idem_text");       // the other packages' note that the body was a string
        return (new(row.GetString(0), row[1] as byte[] ?? Decode(row[3] as string), headers), row[4] as string ?? "");
    }

    // A string is the result of encode(body, 'escape') if it can be, and otherwise the body's text. Other JSON is the body.
    private static byte[]? Decode(string? payload)
    {
        if (payload is not ['"', ..])
            return payload == null ? null : Encoding.UTF8.GetBytes(payload);
        using var json = JsonDocument.Parse(payload);
        var text = json.RootElement.GetString()!;
        if (!Ascii.IsValid(text) || Escape().Replace(text, "").Contains('\\'))
            return Encoding.UTF8.GetBytes(text);
        return Encoding.Latin1.GetBytes(Escape().Replace(
            text, escape => escape.Length == 2 ? "\\" : $"{(char)Convert.ToByte(escape.Value[1..], 8)}"));
    }

    [GeneratedRegex(@"\\(?:\\|000|[23][0-7][0-7])")]
    private static partial Regex Escape();

    // Null if the database rejects the id, the body or the headers.
    private static async Task<bool?> UnlessInvalidAsync(Task<object?> call)
    {
        try
        {
            return await call is true;
        }
        catch (PostgresException error) when (error.Kind() == ErrorKind.Invalid)
        {
            return null;
        }
    }

    private async Task<bool> IsAvailableAsync(NpgsqlConnection connection, CancellationToken cancellation)
    {
        var available = await InboxFeature.Retrying.IsAvailableAsync(connection, schema, cancellation);
        if (!available)
            log.Unavailable(InboxFeature.Retrying);
        return available;
    }
}

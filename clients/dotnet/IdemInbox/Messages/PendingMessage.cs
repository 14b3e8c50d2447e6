using System.Security.Cryptography;
using System.Text;
using Npgsql;

namespace IdemInbox;

// A message on its way through an InboxConsumer or an InboxRunner, and its claim.
internal sealed class PendingMessage(ConsumedMessage message, string consumer, InboxConsumerOptions options, bool isLetter = false) : IClaim
{
    private bool asJson = options.Fingerprint == BodyComparison.Json;

    public ConsumedMessage Message => message;

    public object MessageId => message.Id;

    public string Consumer => consumer;

    public string? Schema => options.Schema;

    public TimeSpan? MaxWait => options.MaxWait;

    public bool IsLetter => isLetter;

    public int TryNumber { get; init; } = 1;

    public bool IsLastTry { get; init; }

    // Only a runner sets these five.
    public string? Key { get; init; }

    public RunningHandler? Handler { get; set; }

    // For TryOnceAsync(), after which nothing is acknowledged.
    public bool IsTest { get; set; }

    public bool IsPrepared { get; set; }

    public bool IsUntried { get; set; }

    public bool HasValidId => message.Id != "" && Sql.IsText(message.Id);

    // Of the latest transaction. Null if its claim failed.
    public Outcome? Outcome { get; set; }

    // The latest error of a transaction that had claimed this message.
    public Exception? Error { get; set; }

    // Whether its failure was stored with a time for the next try.
    public bool WillBeRetried { get; set; }

    public bool HasUsedOutbox { get; set; }

    public object? Value { get; set; }

    public InboxResult Result { get; set; }

    public bool HasEndedTransaction { get; set; }

    public bool CommittedByHandler { get; set; }

    // An InboxConsumer stores no missing body, so that the message's next copy is claimed.
    public bool StoresMissingBody { get; init; }

    public byte[]? BodyToStore => message.Body ?? (StoresMissingBody ? [] : null);

    public string? HeadersToStore =>
        StoredHeaders.Encode(message, withoutBody: message.Body != BodyToStore);

    public bool IgnoresContent => options.Fingerprint == BodyComparison.None;

    // What the fingerprint is taken of.
    public byte[]? Content => IgnoresContent ? null
        : asJson && message.Body.AsSpan().StartsWith(Encoding.UTF8.Preamble) ? message.Body![3..] : message.Body;

    // A large body is hashed here instead of being sent, unless it may yet be compared as JSON.
    private bool IsHashedHere => asJson
        ? message.Body?.Length >= Sizes.JsonbLimit
        : !IgnoresContent && Sizes.IsTooLargeToRetry(message.Body);

    private byte[]? ClaimContent => IsHashedHere ? SHA256.HashData(message.Body!)[..16] : Content;

    public static InvalidMessageException InvalidId() =>
        new("The message id is missing or is not text.");

    // The server decides what is JSON, so that all packages agree.
    public bool FallBackToBytes()
    {
        (var changed, asJson) = (asJson, false);
        return changed;
    }

    public string Fingerprint(string bytes) =>
        $"{Sql.Prefix(Schema)}idem_fingerprint({(asJson ? $"convert_from({bytes}, 'UTF8')::jsonb" : bytes)})";

    public (string, NpgsqlParameter[]) ToCall(bool strict) =>
        message.Stream is { } stream
            ? ((IClaim)new PositionClaim(stream, message.Position, consumer, message.After, MaxWait) { Schema = Schema }).ToCall(strict)
        : isLetter
            ? ($"{Sql.Prefix(Schema)}idem_claim_retry($1, $2, $3)", [Sql.Text(message.Id), Sql.Text(consumer), Sql.Interval(MaxWait)])
        : Key != null
            ? ($"{Sql.Prefix(Schema)}idem_claim_in_order($1, $2, $3, {ClaimFingerprint("$4")})",
                [Sql.Text(message.Id), Sql.Text(consumer), Sql.Text(Key), Sql.Bytes(ClaimContent)])
            : ($"{Sql.Prefix(Schema)}idem_claim($1, $2, {ClaimFingerprint("$3")}, $4)",
                [Sql.Text(message.Id), Sql.Text(consumer), Sql.Bytes(ClaimContent), Sql.Interval(MaxWait)]);

    public bool SharesClaimWith(PendingMessage previous) =>
        message.Stream == previous.Message.Stream && (message.Stream == null || message.After == previous.Message.Position);

    // Claims messages that share a claim, in one call.
    public static async Task<Outcome[]> ClaimAsync(NpgsqlConnection connection, PendingMessage[] run, CancellationToken cancellation)
    {
        var (first, prefix) = (run[0], Sql.Prefix(run[0].Schema));
        if (first.Message.Stream == null && !Array.TrueForAll(run, each => each.HasValidId))
            throw InvalidId();
        if (run.Length == 1)
            return [await ClaimTransaction.ClaimAsync(
                connection, first, willFinish: true, cancellation)];
        if (first.Message.Stream is { } stream)
            return await ClaimTransaction.ClaimManyAsync(connection, first,
                $"{prefix}idem_claim_positions($1, $2, $3, $4, $5)",
                [Sql.Text(stream), Sql.Value(Array.ConvertAll(run, each => each.Message.Position)), Sql.Text(first.Consumer),
                    Sql.Bigint(first.Message.After), Sql.Interval(first.MaxWait)],
                willFinish: true, cancellation);
        return await ClaimTransaction.ClaimManyAsync(connection, first,
            $"{prefix}idem_claim_many($1, $2, ARRAY(SELECT {first.Fingerprint("c")} FROM unnest($3) c), $4)",
            [Sql.Value(Array.ConvertAll(run, each => each.Message.Id)), Sql.Text(first.Consumer),
                Sql.Value(Array.ConvertAll(run, each => each.Content)),
                Sql.Interval(first.MaxWait)],
            willFinish: true, cancellation);
    }

    private string ClaimFingerprint(string bytes) => IsHashedHere ? bytes : Fingerprint(bytes);
}

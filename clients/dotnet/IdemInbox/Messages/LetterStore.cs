using System.Data;
using System.Diagnostics;
using Npgsql;

namespace IdemInbox;

// Stores a consumer's messages for later tries, and takes those that are due.
internal sealed class LetterStore(ITransactions transactions, string consumer, string? schema)
{
    // How all packages pass a body to the functions that take a JSON payload. The subquery frees its
    // intermediate copies before the call, and the setting keeps the inbox's own statements from
    // copying the payload into each of their plans.
    private const string Payload = """
        (SELECT to_jsonb(encode(body, 'escape')) FROM (
            SELECT $4, set_config('plan_cache_mode', 'force_generic_plan', true) OFFSET 0) s (body))
        """;

    // Without a fingerprint, idem_receive() and idem_fail() would compare the bodies.
    private const string IgnoreContent = "SET LOCAL idem.ignore_content = on";

    private readonly string prefix = Sql.Prefix(schema);

    // A call that finds its message already known writes nothing, so on the portable edition its
    // commit would not wait until the synchronous standby knows the message too.
    public bool AwaitsStandby { get; init; }

    private string SetKey => $"SELECT {prefix}idem_set_key($1, $2, $3)";

    // Stores a message that has not failed. False if it has been processed.
    public Task<bool> ReceiveAsync(
        PendingMessage pending, TimeSpan after, CancellationToken cancellation) =>
        ReceiveAsync(pending, after, waitsForLocks: true, cancellation);

    // The same for a message that is due at once. While another transaction holds it, this waits
    // without a connection, because a runner may have only one left for all its storing.
    public async Task<bool> ReceiveWithinAsync(
        PendingMessage pending, TimeSpan time, CancellationToken cancellation)
    {
        var waited = Stopwatch.StartNew();
        while (true)
        {
            try
            {
                return await ReceiveAsync(pending, TimeSpan.Zero, waitsForLocks: false, cancellation);
            }
            catch (PostgresException error) when (
                error.SqlState == PostgresErrorCodes.LockNotAvailable && waited.Elapsed < time)
            {
                await Task.Delay((int)Math.Min(waited.ElapsedMilliseconds, 2000), cancellation);
            }
        }
    }

    // Stores a message that has failed or, without an error, is a mismatch. The verdict is Dead
    // only if it has been stored.
    public async Task<InboxResult> StoreAsync(
        PendingMessage pending, Exception? error, CancellationToken cancellation)
    {
        var (message, reason) = (pending.Message, error?.Describe() ?? "mismatch");
        Sizes.CheckPayload(message.Body);
        bool? stored = null;
        if (message.Stream != null)
        {
            var outcome = await SkipPositionAsync(message, reason, cancellation);
            if (outcome is not (Outcome.Claimed or Outcome.Duplicate))
                return new(Verdict.Retry, outcome, error);
            stored = outcome == Outcome.Claimed;
        }
        else if (pending.HasValidId)
        {
            stored = await StoreWholeAsync(pending, reason, error, cancellation);
            pending.WillBeRetried = stored == true && error != null && error.Kind() != ErrorKind.Invalid;
            stored ??= await UnlessInvalidAsync(ParkAsync(pending, reason, error, cancellation));
            if (error == null && stored != null)
                return new(Verdict.Dead, Outcome.Mismatch);
        }

        // Another copy has been processed meanwhile. A redelivery tells whether it had the same
        // content.
        if (stored == false && (pending.Outcome != null || pending.IsUntried) && !ClaimTransaction.WasEnded(error))
            return new(Verdict.Retry, Error: error);
        if (stored != true)
            await ParkUnderSubstituteAsync(message, reason, cancellation);
        pending.CommittedByHandler = stored == false && ClaimTransaction.WasEnded(error);
        return new(Verdict.Dead, error == null ? Outcome.Mismatch : null, error);
    }

    // For a message that cannot be stored under its own id. Returns the substitute.
    public async Task<string> ParkUnderSubstituteAsync(
        ConsumedMessage message, string reason, CancellationToken cancellation)
    {
        Sizes.CheckPayload(message.Body);
        var id = Letter.SubstitutePrefix + Guid.NewGuid();
        await CallAsync($"idem_dead($1, $2, $3, {Payload})",
            Failure(id, WithOwnId(message, reason), message.Body), cancellation);
        return id;
    }

    // The same, but whole if its size allows, so that it can be processed once its id is known.
    public async Task<string> ParkWithoutIdAsync(
        ConsumedMessage message, string reason, CancellationToken cancellation)
    {
        if (Sizes.IsTooLargeToRetry(message.Body))
            return await ParkUnderSubstituteAsync(message, reason, cancellation);
        var id = Letter.SubstitutePrefix + Guid.NewGuid();
        var headers = StoredHeaders.Encode(message, withoutBody: message.Body == null, withoutId: true);
        var stored = await UnlessInvalidAsync(CallAsync("idem_fail($1, $2, $3, $4, $5, retry => false)",
            [.. Failure(id, WithOwnId(message, reason), message.Body ?? []), Sql.Jsonb(headers)], cancellation));
        return stored != null ? id : await ParkUnderSubstituteAsync(message, reason, cancellation);
    }

    // Settles a letter that was taken, without any work.
    public Task<object?> CloseAsync(string id, CancellationToken cancellation) =>
        transactions.CommitAsync(async (connection, token) =>
        {
            await connection.ScalarAsync($"SELECT {prefix}idem_claim_retry($1, $2)::text",
                [Sql.Text(id), Sql.Text(consumer)], token);
            return await connection.ScalarAsync($"SELECT {prefix}idem_finish()", [], token);
        }, cancellation);

    // Notes an error of a stored message, and keeps its content. after replaces the schedule's
    // delay. False if the message has been settled meanwhile.
    public Task<bool> FailAgainAsync(
        string id, string reason, bool retry, TimeSpan? after, CancellationToken cancellation) =>
        SettleAsync(async (connection, token) =>
        {
            var open = await connection.ScalarAsync(
                $"SELECT {prefix}idem_fail($1, $2, $3, $4, jsonb_build_object('$idem_existing', true), retry => $5)",
                [.. Failure(id, reason, body: null), Sql.Value(retry)], token) is true;
            if (open && after != null)
                await PostponeAsync(connection, id, after.Value, token);
            return open;
        }, cancellation);

    public Task PostponeAsync(string id, TimeSpan delay, CancellationToken cancellation) =>
        transactions.CommitAsync(
            (connection, token) => PostponeAsync(connection, id, delay, token), cancellation);

    // Of these letters of a line, how many precede the first open one. For a letter that is in line
    // already, idem_set_key() only tells whether it is open.
    public Task<int> CountClosedAsync(string key, string[] ids, CancellationToken cancellation) =>
        transactions.CommitAsync(async (connection, token) => await connection.ScalarAsync(
            "SELECT n::int FROM unnest($1) WITH ORDINALITY m (id, n) " +
            $"WHERE {prefix}idem_set_key(id, $2, $3) ORDER BY n LIMIT 1",
            [Sql.Value(ids), Sql.Text(consumer), Sql.Text(key)], token) is int first
                ? first - 1 : ids.Length, cancellation);

    public Task<List<Letter>> TakeAsync(
        int count, TimeSpan lease, int maxUnreported, CancellationToken cancellation) =>
        transactions.CommitAsync((connection, token) => Letter.ReadAsync(
            connection, $"{prefix}idem_retry_take($1, $2, $3, $4)",
            [Sql.Text(consumer), Sql.Value(count), Sql.Interval(lease), Sql.Value(maxUnreported)],
            token), cancellation);

    // The body is sent once, unless the fingerprint is of something else.
    private static (string Placeholder, NpgsqlParameter[] More) ContentOf(
        PendingMessage pending, string body, string next) =>
        pending.Content is var content && content == pending.BodyToStore
            ? (body, []) : (next, [Sql.Bytes(content)]);

    // Null if the database rejects the id, the body or the headers.
    private static async Task<T?> UnlessInvalidAsync<T>(Task<T> call)
    {
        try
        {
            return await call;
        }
        catch (PostgresException error) when (error.Kind() == ErrorKind.Invalid)
        {
            return default;
        }
    }

    // The whole transaction takes one round trip.
    private Task<bool> ReceiveAsync(
        PendingMessage pending, TimeSpan after, bool waitsForLocks, CancellationToken cancellation) =>
        transactions.UseAsync(async (connection, token) =>
        {
            await using var transaction =
                await connection.BeginTransactionAsync(IsolationLevel.ReadCommitted, token);
            await using var batch = connection.CreateBatch();
            if (!waitsForLocks)
                batch.Add("SET LOCAL lock_timeout = '100ms'");
            if (pending.IgnoresContent)
                batch.Add(IgnoreContent);
            var (content, more) = ContentOf(pending, body: "$3", next: "$6");
            batch.Add(
                $"SELECT {prefix}idem_receive($1, $2, $3, $4, {pending.Fingerprint(content)}, $5)",
                [
                    Sql.Text(pending.Message.Id), Sql.Text(consumer), Sql.Bytes(pending.BodyToStore),
                    Sql.Jsonb(pending.HeadersToStore), Sql.Interval(after), .. more,
                ]);
            if (pending.Key != null)
                batch.Add(SetKey, KeyOf(pending));
            if (AwaitsStandby)
                batch.Add(Transactions.AwaitStandby);
            await using var results = await batch.Add("COMMIT").ExecuteReaderAsync(token);
            await results.ReadAsync(token);
            var stored = results[0] is true;
            await results.DrainAsync(token);
            return stored;
        }, cancellation);

    // Null if the inbox cannot keep it for a retry.
    private async Task<bool?> StoreWholeAsync(
        PendingMessage pending, string reason, Exception? error, CancellationToken cancellation)
    {
        if (Sizes.IsTooLargeToRetry(pending.Message.Body))
            return null;
        var stored = await UnlessInvalidAsync(FailAsync(pending, reason, error, cancellation));
        // Without a claim, nothing has shown yet that the body is no JSON.
        if (stored == null && pending.IsUntried && pending.FallBackToBytes())
            stored = await UnlessInvalidAsync(FailAsync(pending, reason, error, cancellation));
        return stored;
    }

    private Task<bool?> FailAsync(
        PendingMessage pending, string reason, Exception? error, CancellationToken cancellation) =>
        SettleAsync<bool?>(async (connection, token) =>
        {
            if (pending.IgnoresContent)
                await connection.ScalarAsync(IgnoreContent, [], token);
            var (content, more) = ContentOf(pending, body: "$4", next: "$7");
            var stored = await connection.ScalarAsync(
                $"SELECT {prefix}idem_fail($1, $2, $3, $4, $5, {pending.Fingerprint(content)}, $6)",
                [
                    .. Failure(pending.Message.Id, reason, pending.BodyToStore),
                    Sql.Jsonb(pending.HeadersToStore),
                    Sql.Value(error?.Kind() != ErrorKind.Invalid), .. more,
                ], token) is true;
            if (stored && error != null)
                await SetKeyAsync(connection, pending, token);
            if (stored && error?.Delay() is { } delay)
                await PostponeAsync(connection, pending.Message.Id, delay, token);
            return stored;
        }, cancellation);

    private Task<bool?> ParkAsync(
        PendingMessage pending, string reason, Exception? error, CancellationToken cancellation) =>
        SettleAsync<bool?>(async (connection, token) =>
        {
            // On a known id, idem_dead() could replace the payload of an earlier mismatch.
            var condition = error == null ? "" : "WHERE NOT EXISTS " +
                $"(SELECT FROM {prefix}idem_status($1, $2) WHERE state <> 'abandoned')";
            var stored = await connection.ScalarAsync(
                $"SELECT {prefix}idem_dead($1, $2, $3, {Payload}) {condition}",
                Failure(pending.Message.Id, reason, pending.Message.Body), token) is true;
            if (stored && error != null)
                await SetKeyAsync(connection, pending, token);
            return stored;
        }, cancellation);

    private Task SetKeyAsync(
        NpgsqlConnection connection, PendingMessage pending, CancellationToken cancellation) =>
        pending.Key == null
            ? Task.CompletedTask
            : connection.ScalarAsync(SetKey, KeyOf(pending), cancellation);

    private NpgsqlParameter[] KeyOf(PendingMessage pending) =>
        [Sql.Text(pending.Message.Id), Sql.Text(consumer), Sql.Text(pending.Key)];

    private async Task<Outcome> SkipPositionAsync(
        ConsumedMessage message, string reason, CancellationToken cancellation) =>
        Sql.ToOutcome(await CallAsync($"idem_dead_position($1, $5, $2, $3, {Payload}, $6)::text",
            [
                .. Failure(message.Stream!, reason, message.Body),
                Sql.Bigint(message.Position), Sql.Bigint(message.After),
            ], cancellation));

    // A delay may come from another system's Retry-After header, so any value must be accepted.
    private Task<object?> PostponeAsync(
        NpgsqlConnection connection, string id, TimeSpan delay, CancellationToken cancellation) =>
        connection.ScalarAsync($"SELECT {prefix}idem_postpone($1, $2, $3)",
            [
                Sql.Text(id), Sql.Text(consumer),
                Sql.Interval(new(Math.Clamp(delay.Ticks, 0, 365 * TimeSpan.TicksPerDay))),
            ], cancellation);

    // The parameters $1 to $4 of every call that reports a failure.
    private NpgsqlParameter[] Failure(string id, string reason, byte[]? body) =>
        [Sql.Text(id), Sql.Text(consumer), Sql.Text(reason), Sql.Bytes(body)];

    private static string WithOwnId(ConsumedMessage message, string reason) =>
        $"id '{ErrorText.Printable(message.Id, 1100)}': {reason}";

    // The parameters are copied, because a repeated transaction cannot reuse them.
    private Task<object?> CallAsync(
        string call, NpgsqlParameter[] parameters, CancellationToken cancellation) =>
        SettleAsync((connection, token) =>
            connection.ScalarAsync($"SELECT {prefix}{call}", [.. parameters.Select(x => x.Clone())], token),
            cancellation);

    // For a transaction after which the message is acknowledged.
    private Task<T> SettleAsync<T>(DatabaseWork<T> work, CancellationToken cancellation) =>
        transactions.CommitAsync(async (connection, token) =>
        {
            var result = await work(connection, token);
            if (AwaitsStandby)
                await connection.ScalarAsync(Transactions.AwaitStandby, [], token);
            return result;
        }, cancellation);
}

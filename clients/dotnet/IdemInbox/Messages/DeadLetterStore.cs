using Npgsql;

namespace IdemInbox;

// Stores a consumer's messages for later tries, and takes those that are due. canRetry tells
// whether the inbox has idem_fail() and its relatives.
internal sealed class DeadLetterStore(
    IConsumerDatabase database, string consumer, string? schema,
    Func<NpgsqlConnection, CancellationToken, ValueTask<bool>> canRetry)
{
    // How all packages pass a body to the functions that take a JSON payload.
    private const string Payload = "to_jsonb(encode($4, 'escape'))";

    private readonly string prefix = Sql.Prefix(schema);

    // Stores a message that has not failed. False if it has been processed.
    public Task<bool> ReceiveAsync(
        PendingMessage pending, TimeSpan after, CancellationToken cancellation)
    {
        var (content, more) = ContentOf(pending, body: "$3", next: "$6");
        return CommitAsync(async connection => await connection.ScalarAsync(
            $"SELECT {prefix}idem_receive($1, $2, $3, $4, {pending.Fingerprint(content)}, $5)",
            [
                Sql.Text(pending.Message.Id), Sql.Text(consumer), Sql.Bytes(pending.BodyToStore),
                Sql.Jsonb(pending.HeadersToStore), Sql.Interval(after), .. more,
            ], cancellation) is true, cancellation);
    }

    // Stores a message that has failed or, without an error, is a mismatch. The verdict is Dead
    // only if it has been stored.
    public async Task<InboxResult> StoreAsync(
        PendingMessage pending, Exception? error, CancellationToken cancellation)
    {
        var (message, reason) = (pending.Message, error?.Describe() ?? "mismatch");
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
            stored = await UnlessInvalidAsync(FailAsync(pending, reason, error, cancellation))
                ?? await UnlessInvalidAsync(ParkAsync(message, reason, error, cancellation));
            if (error == null && stored != null)
                return new(Verdict.Dead, Outcome.Mismatch);
        }

        // Another copy has been processed meanwhile. A redelivery tells whether it had the same
        // content.
        if (stored == false && pending.Outcome != null && !ClaimTransaction.WasEnded(error))
            return new(Verdict.Retry, Error: error);
        if (stored != true)
            await ParkUnderSubstituteAsync(message, reason, cancellation);
        pending.CommittedByHandler = stored == false && ClaimTransaction.WasEnded(error);
        return new(Verdict.Dead, error == null ? Outcome.Mismatch : null, error);
    }

    // For a message that cannot be stored under its own id.
    public Task<object?> ParkUnderSubstituteAsync(
        ConsumedMessage message, string reason, CancellationToken cancellation) =>
        CallAsync($"idem_dead($1, $2, $3, {Payload})", Failure(
            Letter.SubstitutePrefix + Guid.NewGuid(),
            $"id '{ErrorText.Printable(message.Id, 1100)}': {reason}", message.Body),
            cancellation);

    // Notes an error of a stored message, and keeps its content. after replaces the schedule's
    // delay. False if the message has been settled meanwhile.
    public Task<bool> FailAgainAsync(
        string id, string reason, bool retry, TimeSpan? after, CancellationToken cancellation) =>
        CommitAsync(async connection =>
        {
            var open = await connection.ScalarAsync(
                $"SELECT {prefix}idem_fail($1, $2, $3, $4, retry => $5)",
                [.. Failure(id, reason, body: null), Sql.Value(retry)], cancellation) is true;
            if (open && after != null)
                await PostponeAsync(connection, id, after.Value, cancellation);
            return open;
        }, cancellation);

    public Task PostponeAsync(string id, TimeSpan delay, CancellationToken cancellation) =>
        CommitAsync(connection => PostponeAsync(connection, id, delay, cancellation), cancellation);

    // One at a time, so that a letter that is slow or kills the process costs no other letter a try.
    public Task<Letter?> TakeNextAsync(CancellationToken cancellation) =>
        CommitAsync(async connection => await canRetry(connection, cancellation)
            ? (await Letter.ReadAsync(connection, $"{prefix}idem_retry_next($1, 1)", "false, true",
                [Sql.Text(consumer)], cancellation)).SingleOrDefault()
            : null, cancellation);

    public Task<List<Letter>> TakeAsync(
        int count, TimeSpan lease, int maxUnreported, CancellationToken cancellation) =>
        CommitAsync(connection => Letter.ReadAsync(
            connection, $"{prefix}idem_retry_take($1, $2, $3, $4)", "is_last, was_reported",
            [Sql.Text(consumer), Sql.Value(count), Sql.Interval(lease), Sql.Value(maxUnreported)],
            cancellation), cancellation);

    // The body is sent once, unless the fingerprint is of something else.
    private static (string Placeholder, NpgsqlParameter[] More) ContentOf(
        PendingMessage pending, string body, string next) =>
        pending.Content is var content && content == pending.BodyToStore
            ? (body, []) : (next, [Sql.Bytes(content)]);

    // Null if the database rejects the id, the body or the headers.
    private static async Task<bool?> UnlessInvalidAsync(Task<bool?> call)
    {
        try
        {
            return await call;
        }
        catch (PostgresException error) when (error.Kind() == ErrorKind.Invalid)
        {
            return null;
        }
    }

    // Null if the inbox cannot retry.
    private Task<bool?> FailAsync(
        PendingMessage pending, string reason, Exception? error, CancellationToken cancellation) =>
        CommitAsync<bool?>(async connection =>
        {
            if (!await canRetry(connection, cancellation))
                return null;
            var (content, more) = ContentOf(pending, body: "$4", next: "$7");
            var stored = await connection.ScalarAsync(
                $"SELECT {prefix}idem_fail($1, $2, $3, $4, $5, {pending.Fingerprint(content)}, $6)",
                [
                    .. Failure(pending.Message.Id, reason, pending.BodyToStore),
                    Sql.Jsonb(pending.HeadersToStore),
                    Sql.Value(error?.Kind() != ErrorKind.Invalid), .. more,
                ], cancellation) is true;
            if (stored && error?.Delay() is { } delay)
                await PostponeAsync(connection, pending.Message.Id, delay, cancellation);
            return stored;
        }, cancellation);

    private async Task<bool?> ParkAsync(
        ConsumedMessage message, string reason, Exception? error, CancellationToken cancellation)
    {
        // On a known id, idem_dead() could replace the payload of an earlier mismatch.
        var condition = error == null ? "" : "WHERE NOT EXISTS " +
            $"(SELECT FROM {prefix}idem_status($1, $2) WHERE state <> 'abandoned')";
        return await CallAsync($"idem_dead($1, $2, $3, {Payload}) {condition}",
            Failure(message.Id, reason, message.Body), cancellation) is true;
    }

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

    private Task<object?> CallAsync(
        string call, NpgsqlParameter[] parameters, CancellationToken cancellation) =>
        CommitAsync(connection =>
            connection.ScalarAsync($"SELECT {prefix}{call}", parameters, cancellation),
            cancellation);

    private Task<T> CommitAsync<T>(
        Func<NpgsqlConnection, Task<T>> work, CancellationToken cancellation) =>
        database.UseAsync(
            connection => connection.InTransactionAsync(() => work(connection), cancellation),
            cancellation);
}

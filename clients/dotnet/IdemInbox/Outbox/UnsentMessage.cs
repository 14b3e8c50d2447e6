using System.Text.Json.Serialization;
using Npgsql;

namespace IdemInbox;

/// <summary>A message that a handler stored, and that the broker has not yet confirmed.</summary>
/// <param name="Id">Publish it with this id, so that the receiver's inbox drops the copies.</param>
/// <param name="Destination">As given to SendAsync.</param>
/// <param name="Body">As given to SendAsync. Empty unless <see cref="HasBody"/>.</param>
/// <param name="Headers">A JSON object, or null. See <see cref="InboxHeaders"/>.</param>
/// <param name="IncomingId">The id of the message whose handler stored it, or else one of its own.</param>
public sealed record UnsentMessage(Guid Id, string Destination, byte[] Body, string? Headers, string IncomingId)
{
    internal const string Columns = "id, destination, body, headers::text, message_id";

    private readonly string? mark;

    /// <summary>False if the body is NULL, as in a Kafka tombstone.</summary>
    public bool HasBody { get; init; } = true;

    /// <summary>As given to SendAsync.</summary>
    [JsonIgnore]
    public InboxProperties Properties { get; init; } = InboxProperties.None;

    /// <summary>
    /// For an effect to pass to the other system. If a handler sent the message, the key stays the
    /// same when a failover makes that handler run again, provided that the message has an
    /// <see cref="InboxProperties.IdName"/> or the sends keep their order. Otherwise it is <see cref="Id"/>.
    /// </summary>
    [JsonIgnore]
    public string IdempotencyKey { get => mark ?? $"{Id}"; init => mark = value; }

    internal bool IsForEffect => mark != null;

    // The call that lists a claim's messages, whose consumer is $2. Without the setting, it ends before the first effect.
    internal static string ReadyWithEffects(string prefix, string id) =>
        $"{prefix}idem_unsent_ready({id}, CASE set_config('idem.effects', 'on', true) WHEN 'on' THEN $2 END)";

    // From a row that begins with the Columns. The headers still contain the note.
    internal static UnsentMessage ReadStored(NpgsqlDataReader row) =>
        new(row.GetGuid(0), row.GetString(1), row[2] as byte[] ?? [], row[3] as string, row.GetString(4))
        {
            HasBody = !row.IsDBNull(2),
        };

    internal static async Task<List<UnsentMessage>> ReadAsync(
        NpgsqlConnection connection, string call, NpgsqlParameter[] parameters, CancellationToken cancellation)
    {
        await using var command = connection.Command($"SELECT {Columns} FROM {call}", parameters);
        await using var rows = await command.ExecuteReaderAsync(cancellation);
        var messages = new List<UnsentMessage>();
        while (await rows.ReadAsync(cancellation))
            messages.Add(ReadStored(rows));
        return messages.ConvertAll(OutgoingHeaders.Decode);
    }

    // Only a time limit may cancel this: the messages are out, and would be published again.
    internal static Task DeleteAsync(ITransactions transactions, string? schema, Guid[] ids) => ids.Length == 0
        ? Task.CompletedTask
        : transactions.UseAsync((connection, token) => connection.ScalarAsync(
            $"SELECT {Sql.Prefix(schema)}idem_sent($1)", [Sql.Value(ids)], token), CancellationToken.None);

    // Adds a statement that yields whether it has parked the message. The function does not say whether the schedule
    // has, but such a message leaves its claim's list. The renewal only locks it meanwhile.
    internal static NpgsqlBatch AddFailure(
        NpgsqlBatch batch, string prefix, NpgsqlParameter claimId, string consumer, Guid id, string reason, bool retry)
    {
        var isListed = $"EXISTS (SELECT FROM {ReadyWithEffects(prefix, "$1")} u WHERE u.id = $3)";
        return batch.Add($"""
            SELECT CASE WHEN NOT {prefix}idem_unsent_fail($3, $4, $5) THEN false WHEN was_listed THEN NOT {isListed} ELSE NOT $5 END
            FROM (SELECT {isListed} AS was_listed FROM {prefix}idem_unsent_renew($2, ARRAY[$3], ARRAY[{Hold.NoTry}]) OFFSET 0) locked
            """, claimId, Sql.Text(consumer), Sql.Value(id), Sql.Text(reason), Sql.Value(retry));
    }
}

/// <summary>
/// Publishes a stored message. Return only once the broker has confirmed it, and throw otherwise:
/// <see cref="InvalidMessageException"/> if the broker will never accept it. A task with a result
/// parks the message too, because nothing has checked that result.
/// </summary>
public delegate Task UnsentMessagePublisher(UnsentMessage message, CancellationToken cancellation);

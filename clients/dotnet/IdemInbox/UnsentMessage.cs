using Npgsql;

namespace IdemInbox;

/// <summary>A message that a handler stored, and that the broker has not yet confirmed.</summary>
/// <param name="Id">Publish it with this id, so that the receiver's inbox drops the copies.</param>
/// <param name="Destination">As given to SendAsync.</param>
/// <param name="Body">As given to SendAsync.</param>
/// <param name="Headers">A JSON object, or null.</param>
/// <param name="IncomingId">The id of the message whose handler stored it.</param>
public sealed record UnsentMessage(Guid Id, string Destination, byte[] Body, string? Headers, string IncomingId)
{
    internal static async Task<List<UnsentMessage>> ReadAsync(
        NpgsqlConnection connection, string call, NpgsqlParameter[] parameters, CancellationToken cancellation)
    {
        await using var command = connection.Command($"SELECT id, destination, body, headers::text, message_id FROM {call}", parameters);
        await using var rows = await command.ExecuteReaderAsync(cancellation);
        var messages = new List<UnsentMessage>();
        while (await rows.ReadAsync(cancellation))
            messages.Add(new(rows.GetGuid(0), rows.GetString(1), rows.GetFieldValue<byte[]>(2), rows[3] as string, rows.GetString(4)));
        return messages;
    }

    // Not cancellable: the messages are out, and would otherwise be published again.
    internal static Task DeleteAsync(NpgsqlConnection connection, string? schema, Guid[] ids) => ids.Length == 0
        ? Task.CompletedTask
        : connection.ScalarAsync($"SELECT {Sql.Prefix(schema)}idem_sent($1)", [Sql.Value(ids)], CancellationToken.None);
}

/// <summary>Publishes a stored message. Return only once the broker has confirmed it, and throw otherwise.</summary>
public delegate Task UnsentMessagePublisher(UnsentMessage message, CancellationToken cancellation);

namespace IdemInbox;

// A message as its handler will see it. With an error, it has to be parked instead.
internal sealed record Arrival(ConsumedMessage Message, Exception? Error = null, bool HasId = true)
{
    // What is logged when it is parked under a substitute id.
    public RunnerEvent Parking { get; init; } = RunnerEvent.ParkedWithoutId;
}

// Prepares deliveries and letters for their claims, so that every try sees the same message.
internal sealed class PendingMessages(Service service)
{
    private readonly InboxRunnerOptions options = service.Options;

    private InboxConsumerOptions ClaimOptions =>
        field ??= options.ForClaims() with { Schema = service.Inbox.Schema };

    // Applies FindId and FindKey. It does not need the database.
    public Arrival Identify(ConsumedMessage delivered)
    {
        // The first try gets its headers by way of their stored form, as every later one does.
        var message = StoredHeaders.Decode(
            delivered.Id, delivered.Body, StoredHeaders.Encode(delivered, withoutBody: false), out _);
        message.PrecedesFresh = false;  // another runner's handler may have forwarded it
        try
        {
            var id = options.FindId?.Invoke(message) switch
            {
                null or "" or byte[] { Length: 0 } => message.Id,
                var found => ConsumedMessage.IdOf(found),
            };
            if (!Sql.IsId(id))
                return new(message, InvalidId(id), HasId: false);
            message = message.With(id, message.Key);
        }
        catch (Exception error)
        {
            return new(message, new InvalidMessageException("FindId failed.", error), HasId: false) { Parking = RunnerEvent.Parked };
        }
        return WithKey(message);
    }

    public PendingMessage Of(ConsumedMessage message) => new(message, service.Name, ClaimOptions)
    {
        StoresMissingBody = true,
        Key = message.Key,
    };

    public PendingMessage Of(Letter letter) =>
        new(letter.Message, service.Name, ClaimOptions, isLetter: true)
        {
            TryNumber = letter.TryNumber,
            IsLastTry = letter.IsLast,
            Key = letter.Message.Key,
        };

    private static InvalidMessageException InvalidId(string id) => id != "" && Sql.IsText(id)
        ? new($"The message id is longer than {Sql.MaxIdBytes} bytes.")
        : PendingMessage.InvalidId();

    private Arrival WithKey(ConsumedMessage message)
    {
        try
        {
            return new(options.FindKey == null ? message
                : message.With(message.Id, ConsumedMessage.KeyOf(options.FindKey(message))));
        }
        catch (Exception error)
        {
            return new(message.With(message.Id, key: null),
                new InvalidMessageException("FindKey failed.", error));
        }
    }
}

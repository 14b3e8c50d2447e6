namespace IdemInbox;

// Prepares deliveries and letters for their claims, so that every try sees the same message.
internal sealed class PendingMessages(string consumer, InboxConsumerOptions options)
{
    // The first try gets its headers by way of their stored form, as every later one does.
    public PendingMessage Of(ConsumedMessage message)
    {
        var headers = message.Headers.Count == 0 ? null
            : StoredHeaders.Decode(StoredHeaders.Encode(message.Headers, withoutBody: false), out _);
        return new(new(message.Id, message.Body, headers), consumer, options)
        {
            StoresMissingBody = true,
        };
    }

    public PendingMessage Of(Letter letter) => new(letter.Message, consumer, options, isLetter: true)
    {
        TryNumber = letter.TryNumber,
        IsLastTry = letter.IsLast,
    };
}

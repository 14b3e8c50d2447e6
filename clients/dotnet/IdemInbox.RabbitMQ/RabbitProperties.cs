using System.Text;
using System.Text.Unicode;
using RabbitMQ.Client;

namespace IdemInbox;

// Converts between AMQP's properties and a message's.
internal static class RabbitProperties
{
    // AMQP counts seconds, but many senders write milliseconds. This is the year 5138, or else 1973.
    private const long FirstInMilliseconds = 100_000_000_000;
    private const long Year10000 = 253_402_300_800_000;

    public static InboxProperties Incoming(
        string exchange, string routingKey, IReadOnlyBasicProperties amqp) => new()
        {
            RoutingKey = Text(routingKey),
            Exchange = Text(exchange),
            Type = Text(amqp.Type),
            ContentType = Text(amqp.ContentType),
            CorrelationId = Text(amqp.CorrelationId),
            ReplyTo = Text(amqp.ReplyTo),
            Timestamp = Time(amqp.Timestamp.UnixTime),
        };

    public static BasicProperties Outgoing(UnsentMessage message)
    {
        var (given, headers) = (message.Properties, OutgoingHeaders.ToPublish(message));
        string?[] shortStrings =
        [
            message.Destination, given.Exchange, given.Type, given.ContentType, given.CorrelationId,
            given.ReplyTo, .. NamesIn(headers),
        ];
        if (!shortStrings.OfType<string>().All(RabbitConsumer.IsShortString))
            throw new InvalidMessageException(
                "A routing key or header name has at most 255 bytes, and so has a property.");
        if (given.Timestamp < DateTimeOffset.UnixEpoch)
            throw new InvalidMessageException("AMQP has no timestamps before 1970.");
        return new()
        {
            MessageId = $"{message.Id}",
            Persistent = true,
            Headers = headers,
            Type = given.Type,
            ContentType = given.ContentType,
            CorrelationId = given.CorrelationId,
            ReplyTo = given.ReplyTo,
            Timestamp = new(given.Timestamp?.ToUnixTimeSeconds() ?? 0),
        };
    }

    // The client replaces invalid bytes with U+FFFD, which would make different ids equal.
    public static string? Text(string? value) => value?.Contains('\uFFFD') == false ? value : null;

    // The client hands over text as bytes, which an operator could not read in a stored message.
    public static Dictionary<string, object?>? Plain(IDictionary<string, object?>? table) =>
        table?.ToDictionary(field => field.Key, field => PlainValue(field.Value));

    private static object? PlainValue(object? value) => value switch
    {
        byte[] bytes when Utf8.IsValid(bytes) => Encoding.UTF8.GetString(bytes),
        BinaryTableValue binary => binary.Bytes,
        AmqpTimestamp time => time.UnixTime,
        IDictionary<string, object?> table => Plain(table),
        IList<object?> items => items.Select(PlainValue).ToList(),
        _ => value,
    };

    private static IEnumerable<string> NamesIn(object? value) => value switch
    {
        IDictionary<string, object?> table => table.Keys.Concat(table.Values.SelectMany(NamesIn)),
        IList<object?> items => items.SelectMany(NamesIn),
        _ => [],
    };

    // To the client, zero means absent.
    private static DateTimeOffset? Time(long count) => count switch
    {
        <= 0 or >= Year10000 => null,
        >= FirstInMilliseconds => DateTimeOffset.FromUnixTimeMilliseconds(count),
        _ => DateTimeOffset.FromUnixTimeSeconds(count),
    };
}

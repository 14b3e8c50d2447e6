namespace IdemInbox;

/// <summary>
/// What a broker carries besides a message's body and headers. A member is null if it is absent.
/// </summary>
public sealed record InboxProperties
{
    internal static readonly InboxProperties None = new();

    /// <summary>RabbitMQ's routing key. That of an outgoing message is its destination.</summary>
    public string? RoutingKey { get; init; }

    /// <summary>RabbitMQ's exchange. On an outgoing message, it overrides the source's.</summary>
    public string? Exchange { get; init; }

    /// <summary>The kind of message, such as <c>order.paid</c>.</summary>
    public string? Type { get; init; }

    /// <summary>The body's MIME type.</summary>
    public string? ContentType { get; init; }

    /// <summary>Relates a reply to its request.</summary>
    public string? CorrelationId { get; init; }

    /// <summary>Where the sender expects a reply.</summary>
    public string? ReplyTo { get; init; }

    /// <summary>When the message was sent. It is kept in UTC, to the millisecond.</summary>
    public DateTimeOffset? Timestamp { get; init; }

    /// <summary>Kafka's topic. That of an outgoing message is its destination.</summary>
    public string? Topic { get; init; }

    /// <summary>The partition of an incoming Kafka record.</summary>
    public int? Partition { get; init; }

    /// <summary>The offset of an incoming Kafka record.</summary>
    public long? Offset { get; init; }

    /// <summary>The key of a Kafka record.</summary>
    public byte[]? Key { get; init; }

    /// <summary>All values of each header whose name occurs more than once.</summary>
    public IReadOnlyDictionary<string, IReadOnlyList<object?>>? RepeatedHeaders { get; init; }

    /// <summary>
    /// For an outgoing message: a sender's messages with the same key leave in order. It has 1 to 1024
    /// bytes, and needs a runner or a relay.
    /// </summary>
    public string? OrderingKey { get; init; }

    /// <summary>
    /// For sending: the message waits for a runner or a relay that has the destination as an effect,
    /// and never goes to a broker.
    /// </summary>
    public bool IsEffect { get; init; }

    /// <summary>
    /// For sending from a handler: tells the message from what else the handler sends to that destination.
    /// Its id, and an effect's idempotency key, are then the same whenever the incoming message is
    /// processed. It has 1 to 1024 bytes. A publisher does not get it.
    /// </summary>
    public string? IdName { get; init; }
}

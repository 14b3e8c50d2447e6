using System.Text;
using System.Text.Json;
using System.Text.Json.Serialization;
using MassTransit;
using MassTransit.Context;
using MassTransit.Metadata;
using MassTransit.Middleware;
using MassTransit.Serialization;

namespace IdemInbox;

// An outgoing message of MassTransit. Its serialized properties are the headers of idem_send().
internal sealed record StoredMessage : OutboxMessageContext
{
    private static readonly JsonSerializerOptions Json = new(JsonSerializerOptions.Web)
    {
        DefaultIgnoreCondition = JsonIgnoreCondition.WhenWritingNull,
    };

    [JsonIgnore] public Guid? StoredId { get; private set; }
    [JsonIgnore] public Uri? DestinationAddress { get; init; }
    [JsonIgnore] public string Body { get; init; } = "";

    public Guid MessageId { get; init; }
    public Guid? RequestId { get; init; }
    public Guid? CorrelationId { get; init; }
    public Guid? ConversationId { get; init; }
    public Guid? InitiatorId { get; init; }
    public Uri? SourceAddress { get; init; }
    public Uri? ResponseAddress { get; init; }
    public Uri? FaultAddress { get; init; }
    public DateTime? SentTime { get; init; }
    public DateTime? ExpirationTime { get; init; }
    public required string ContentType { get; init; }
    public required string MessageType { get; init; }
    public string? PublishedType { get; init; }

    // JSON in strings, because jsonb refuses a NUL character.
    public string? SendHeaders { get; init; }
    public string? TransportProperties { get; init; }

    long OutboxMessageContext.SequenceNumber => 0;

    Guid? MessageContext.MessageId => MessageId;

    HostInfo MessageContext.Host => HostMetadataCache.Host;

    Headers MessageContext.Headers => new DictionarySendHeaders(Read(SendHeaders)!);

    IReadOnlyDictionary<string, object> OutboxMessageContext.Properties => Read(TransportProperties);

    private static SystemTextJsonMessageSerializer Serializer => SystemTextJsonMessageSerializer.Instance;

    public static StoredMessage From<T>(SendContext<T> context, IBusTopology? topology) where T : class
    {
        var body = context.Serializer.GetMessageBody(context).GetString();      // may add headers
        var properties = new Dictionary<string, object>();
        (context as TransportSendContext)?.WritePropertiesTo(properties);
        return new()
        {
            DestinationAddress = context.DestinationAddress,
            Body = body,
            MessageId = context.MessageId ?? NewId.NextGuid(),
            RequestId = context.RequestId,
            CorrelationId = context.CorrelationId,
            ConversationId = context.ConversationId,
            InitiatorId = context.InitiatorId,
            SourceAddress = context.SourceAddress,
            ResponseAddress = context.ResponseAddress,
            FaultAddress = context.FaultAddress,
            SentTime = context.SentTime,
            ExpirationTime = DateTime.UtcNow + context.TimeToLive,
            ContentType = $"{context.ContentType ?? context.Serializer.ContentType}",
            MessageType = string.Join(';', context.SupportedMessageTypes),
            PublishedType = topology != null && topology.TryGetPublishAddress<T>(out var address) && address == context.DestinationAddress
                ? typeof(T).AssemblyQualifiedName : null,
            SendHeaders = Serializer.SerializeDictionary(context.Headers.GetAll()),
            TransportProperties = Serializer.SerializeDictionary(properties),
        };
    }

    public static StoredMessage From(UnsentMessage row)
    {
        try
        {
            return JsonSerializer.Deserialize<StoredMessage>(row.Headers ?? "{}", Json)! with
            {
                StoredId = row.Id,
                DestinationAddress = new(row.Destination),
                Body = Encoding.UTF8.GetString(row.Body),
            };
        }
        catch (Exception error) when (error is JsonException or UriFormatException)
        {
            throw new InvalidMessageException($"Message {row.Id} was not stored by UseIdemInbox().", error);
        }
    }

    public async Task StoreAsync(ClaimOutbox outbox, CancellationToken cancellation) => StoredId = await outbox.SendAsync(
        DestinationAddress!.OriginalString, Encoding.UTF8.GetBytes(Body), JsonSerializer.Serialize(this, Json), cancellation);

    // Only a publish endpoint binds an event to the subscribers of its base types.
    public Task<ISendEndpoint> GetEndpointAsync(ISendEndpointProvider sender, IPublishEndpointProvider publisher) =>
        PublishedType != null && Type.GetType(PublishedType) is { } type
            ? (Task<ISendEndpoint>)typeof(IPublishEndpointProvider).GetMethod(nameof(publisher.GetPublishSendEndpoint))!
                .MakeGenericMethod(type).Invoke(publisher, null)!
            : sender.GetSendEndpoint(DestinationAddress!);

    private static Dictionary<string, object> Read(string? json) => Serializer.DeserializeDictionary<object>(json) ?? [];
}

using System.Diagnostics.CodeAnalysis;
using System.Globalization;
using MassTransit;
using MassTransit.Courier.Contracts;

namespace IdemInbox;

// The id under which a delivery is claimed. MassTransit's own does not do for redeliveries: a policy gives a
// failed message a new id, while Defer() keeps the id of a message whose claim commits. So redeliveries carry
// a header. After a failure it names the same claim; after Defer() or Redeliver(), the next: "id/1", "id/2".
internal sealed record MessageIdentity(string Original, int Postponements, string Endpoint)
{
    // MassTransit does not pass "MT-" headers on to the messages that a consumer sends.
    private const string Header = "MT-IdemInbox-Claim";
    private const string NoId = "The message has no id. Have its sender set MessageId to a GUID that is the same in every copy.";

    public string Id => Postponements == 0 ? Original : $"{Original}/{Postponements}";

    // It names the endpoint, because Forward() takes it to other queues.
    private string MarkText => $"{Original} {Postponements} {Endpoint}";

    public static MessageIdentity Of(ConsumeContext context, string endpoint) =>
        MarkOf(context, endpoint) is { } mark && Guid.TryParse(mark.Original, out _) ? mark
            : new($"{context.MessageId ?? throw new InvalidDataException(NoId)}", 0, endpoint);

    // A slip keeps its message id and headers from step to step, and may come to the same activity again. Its tracking
    // number alone could be an order's, and used for a second slip.
    public static MessageIdentity Of(ConsumeContext context, RoutingSlip slip, string endpoint)
    {
        var step = FormattableString.Invariant(
            $"{slip.TrackingNumber}:{slip.CreateTimestamp.Ticks}:{slip.ActivityLogs?.Count ?? 0}:{slip.CompensateLogs?.Count ?? 0}");
        return MarkOf(context, endpoint) is { } mark && mark.Original == step ? mark : new(step, 0, endpoint);
    }

    // Null if the message has no id, or already carries its identity.
    public static MessageIdentity? Unmarked(ConsumeContext context, string? prefix) =>
        EndpointOf(context, prefix) is var endpoint && context.MessageId is { } id && MarkOf(context, endpoint) == null ? new($"{id}", 0, endpoint) : null;

    // It ignores ConsumerNames. Otherwise a message that was deferred before its consumer got a new name would return
    // with a foreign mark, be claimed under its first id, and be dropped as a duplicate.
    public static string EndpointOf(ConsumeContext context, string? prefix) =>
        BusConsumers.DerivedName(context.ReceiveContext.InputAddress, prefix);

    public MessageIdentity Postponed() => this with { Postponements = Postponements + 1 };

    public Headers AddTo(Headers received) => new MarkedHeaders(received, MarkText);

    // A redelivery policy runs outside the filter, and finds its sender among the payloads of its own context. No public
    // member leads there from an inner context, but the sender refers to it.
    public void KeepInRedeliveries(ConsumeContext context)
    {
        if (!context.TryGetPayload(out MessageRedeliveryContext? policy) || policy is MarkedRedelivery)
            return;
        var marked = Mark(policy, hold: null);
        var owner = MassTransitInternals.OwnerOf(policy) ?? context.ReceiveContext;
        owner.AddOrUpdatePayload(() => marked, _ => marked);
    }

    public MessageRedeliveryContext Mark(MessageRedeliveryContext policy, Action<Func<Task>>? hold) =>
        new MarkedRedelivery(policy, MarkText, hold);

    private static MessageIdentity? MarkOf(ConsumeContext context, string endpoint) =>
        context.GetHeader(Header)?.Split(' ', 3) is [var id, var count, var name] && name == endpoint
            && int.TryParse(count, NumberStyles.None, null, out var postponements) ? new(id, postponements, endpoint) : null;

    private sealed class MarkedRedelivery(MessageRedeliveryContext policy, string mark, Action<Func<Task>>? hold) : MessageRedeliveryContext
    {
        public Task ScheduleRedelivery(TimeSpan delay, Action<ConsumeContext, SendContext>? callback = null)
        {
            Task Schedule() => policy.ScheduleRedelivery(delay, (consumed, sent) =>
            {
                sent.Headers.Set(Header, mark);
                callback?.Invoke(consumed, sent);
            });
            if (hold == null)
                return Schedule();
            hold(Schedule);
            return Task.CompletedTask;
        }
    }

    // Only a copy of all headers includes the mark; the consumer's own lookups go to the received ones.
    private sealed class MarkedHeaders(Headers received, string mark) : Headers
    {
        public IEnumerable<KeyValuePair<string, object>> GetAll() =>
            received.GetAll().Where(header => header.Key != Header).Append(new(Header, mark));

        public bool TryGetHeader(string key, [NotNullWhen(true)] out object? value) => received.TryGetHeader(key, out value);

        public TValue? Get<TValue>(string key, TValue? defaultValue = null) where TValue : class => received.Get(key, defaultValue);

        public TValue? Get<TValue>(string key, TValue? defaultValue = null) where TValue : struct => received.Get(key, defaultValue);

        public IEnumerator<HeaderValue> GetEnumerator() => received.GetEnumerator();

        System.Collections.IEnumerator System.Collections.IEnumerable.GetEnumerator() => GetEnumerator();
    }
}

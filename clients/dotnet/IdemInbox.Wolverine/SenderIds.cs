using System.Linq.Expressions;
using Wolverine;
using Wolverine.Configuration;
using Wolverine.Runtime;

namespace IdemInbox;

// Wolverine invents an id for a delivery that has no GUID, so its copies would not be recognized. Such a delivery
// gets a substitute here instead, and a header with that substitute and the sender's id. The header survives
// the message store and a requeue. The transports' packages are optional, so their members are found by name.
internal sealed class SenderIds : IEnvelopeRule
{
    private const string Header = "idem-inbox-id";

    // Null if the message has none. The header does not count if a serializer has since found an id
    // in the body, or if it was copied from another message.
    public static object? Of(Envelope envelope)
    {
        if (!envelope.Headers.TryGetValue(Header, out var text) || text?.Split(' ', 2) is not [var substitute, var sent]
            || substitute != $"{envelope.Id}")
            return envelope.Id == Guid.Empty ? null : envelope.Id;
        return Sql.IsId(sent) ? sent : null;
    }

    // Call it after the application's configuration. An endpoint has room for one customization, so the application's
    // is called from this one, and runs last so that its mapping of ids wins. A mapper of its own replaces both.
    public static void KeepIn(Endpoint endpoint)
    {
        if (PackageOf(endpoint) != "Wolverine.RabbitMQ")
            return;
        var customization = WolverineInternals.CustomizationOf(endpoint);
        var own = (Delegate?)customization.GetValue(endpoint);
        customization.SetValue(endpoint, (Action<object, IWolverineRuntime>)((mapper, runtime) =>
        {
            MapId(mapper);
            own?.DynamicInvoke(mapper, runtime);
        }));
    }

    // Most mappers leave the id empty, and only a durable listener then invents one.
    public static void RequireIn(Endpoint listener, IWolverineRuntime runtime)
    {
        // MQTT's mapper never leaves it empty, and with any rule, its listener would drop what it cannot map.
        if (listener is { Mode: EndpointMode.Durable, Uri.Scheme: not "mqtt" })
            listener.IncomingRules.Add(new SenderIds());
        else if (PackageOf(listener) == "Wolverine.Kafka"
            && listener.GetType().GetMethod("BuildMapper")?.Invoke(listener, [runtime])?.GetType().Name == "JsonOnlyMapper")
            throw new InvalidOperationException(
                $"With ReceiveRawJson(), the listener {listener.Uri} gives each delivery a new id, so every copy would be processed. " +
                "Give Wolverine a message store and call UseDurableInbox(), which identifies a record by its offset, " +
                "or set Envelope.Id in a mapper of your own.");
    }

    public void Modify(Envelope envelope)
    {
        if (envelope.Id == Guid.Empty)
            Substitute(envelope, null);
    }

    private static string? PackageOf(Endpoint endpoint) => endpoint.GetType().Assembly.GetName().Name;

    private static void Substitute(Envelope envelope, string? sent)
    {
        envelope.Id = Guid.CreateVersion7();
        envelope.Headers[Header] = $"{envelope.Id} {sent}";
    }

    private static void MapId(object mapper)
    {
        var map = mapper.GetType().GetMethod("MapIncomingProperty")!;
        var messageId = map.GetParameters()[1].ParameterType.GenericTypeArguments[1].GetProperty("MessageId")!;
        Expression<Func<Envelope, object>> id = envelope => envelope.Id;
        map.Invoke(mapper, [id, (Action<Envelope, object>)Read]);

        void Read(Envelope envelope, object properties)
        {
            var sent = (string?)messageId.GetValue(properties);
            if (Guid.TryParse(sent, out var guid))
                envelope.Id = guid;
            else    // The client replaces invalid bytes with U+FFFD, which would make different ids equal.
                Substitute(envelope, sent?.Contains('\uFFFD') == false ? sent : null);
        }
    }
}

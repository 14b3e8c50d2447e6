using System.Linq.Expressions;
using System.Reflection;
using Wolverine;
using Wolverine.Configuration;
using Wolverine.Runtime;

namespace IdemInbox;

// Wolverine gives each delivery from RabbitMQ a new id unless its sender's is a GUID. This keeps the sender's id in a
// header, which survives the message store and a requeue. The package for RabbitMQ is optional, so members are found by name.
internal static class SenderIds
{
    private const string Header = "idem-inbox-id";

    // Null if the message has none.
    public static object? Of(Envelope envelope) => envelope.Headers.TryGetValue(Header, out var text)
        ? (text != null && Sql.IsId(text) ? text : null)
        : (envelope.Id == Guid.Empty ? null : envelope.Id);

    // A mapper of the application's, or its own UseInterop(), replaces this.
    public static void KeepIn(Endpoint endpoint)
    {
        if (endpoint.GetType().Assembly.GetName().Name != "Wolverine.RabbitMQ")
            return;
        var customize = endpoint.GetType().GetMethod("customizeMapping", BindingFlags.Instance | BindingFlags.NonPublic)
            ?? throw new NotSupportedException("IdemInbox does not support this version of Wolverine. Use the one that it depends on.");
        customize.Invoke(endpoint, [(Action<object, IWolverineRuntime>)MapId]);
    }

    private static void MapId(object mapper, IWolverineRuntime runtime)
    {
        var map = mapper.GetType().GetMethod("MapIncomingProperty")!;
        var messageId = map.GetParameters()[1].ParameterType.GenericTypeArguments[1].GetProperty("MessageId")!;
        Expression<Func<Envelope, object>> id = envelope => envelope.Id;
        map.Invoke(mapper, [id, (Action<Envelope, object>)Read]);

        void Read(Envelope envelope, object properties)
        {
            var sent = (string?)messageId.GetValue(properties);
            var isGuid = Guid.TryParse(sent, out var guid);
            envelope.Id = isGuid ? guid : Guid.CreateVersion7();
            if (!isGuid)
                envelope.Headers[Header] = sent ?? "";
        }
    }
}

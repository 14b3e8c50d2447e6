using System.Reflection;
using MassTransit;
using MassTransit.Context;
using MassTransit.Middleware;
using MassTransit.Transports;

namespace IdemInbox;

// The members of MassTransit that are not public. Without them, messages could be sent before their
// claim commits, or be processed again under a redelivery's new id.
internal static class MassTransitInternals
{
    // Both are protected setters, which MassTransit's own outboxes use in the same way.
    private static readonly Action<BaseConsumeContext, ReceiveContext>? SetReceiveContext =
        Setter<BaseConsumeContext, ReceiveContext>("ReceiveContext");
    private static readonly Action<PublishEndpoint, IPublishEndpointProvider>? SetPublisher =
        Setter<PublishEndpoint, IPublishEndpointProvider>("PublishEndpointProvider");

    private static readonly bool IsSupported = SetReceiveContext != null && SetPublisher != null
        && new[] { typeof(DelayedMessageRedeliveryContext<object>), typeof(ScheduleMessageRedeliveryContext<object>) }
            .All(policy => FieldsOf(policy).Any(field => field.FieldType.IsAssignableTo(typeof(PipeContext))));

    public static void Require()
    {
        if (!IsSupported)
            throw new NotSupportedException("IdemInbox does not support this version of MassTransit. " +
                "Use the version that IdemInbox.MassTransit depends on.");
    }

    public static void SendThrough(BaseConsumeContext context, ReceiveContext transport)
    {
        Require();      // for a pipeline that was assembled without UseIdemInbox()
        SetReceiveContext!(context, transport);
        SetPublisher!(context, transport.PublishEndpointProvider);
    }

    // The context whose message the policy redelivers. Null only for an application's own policy.
    public static PipeContext? OwnerOf(MessageRedeliveryContext policy) =>
        FieldsOf(policy.GetType()).Select(field => field.GetValue(policy)).OfType<PipeContext>().FirstOrDefault();

    private static FieldInfo[] FieldsOf(Type type) => type.GetFields(BindingFlags.Instance | BindingFlags.NonPublic);

    private static Action<TOwner, TValue>? Setter<TOwner, TValue>(string property) => typeof(TOwner)
        .GetMethod($"set_{property}", BindingFlags.Instance | BindingFlags.NonPublic | BindingFlags.Public, [typeof(TValue)])
        ?.CreateDelegate<Action<TOwner, TValue>>();
}

using System.Runtime.CompilerServices;
using MassTransit;
using MassTransit.Context;
using MassTransit.Transports;

namespace IdemInbox;

// A scope's IPublishEndpoint, ISendEndpointProvider and ConsumeContext remain the context that was current when they were
// first injected: that of a filter before the inbox's, or under UseServiceScope() that of an earlier try. Until it is
// disposed, this makes such contexts send through the one that holds the consumer's messages.
internal sealed class EarlierContexts : IDisposable
{
    private readonly List<(BaseConsumeContext Context, ReceiveContext Own)> redirected;

    public EarlierContexts(ConsumeContext holder, ConsumeContext received, IPublishEndpoint? injected)
    {
        var known = received.ReceiveContext.GetOrAddPayload(() => new Known());
        foreach (var context in new[] { holder, received, injected as ConsumeContext })
            if (context != null && context.TryGetPayload(out BaseConsumeContext? sender) && !known.Contains(sender))
                known.Add(sender);
        redirected = known.ConvertAll(context => (context, context.ReceiveContext));
        foreach (var context in known)
            SendThrough(context, holder.ReceiveContext);
    }

    public void Dispose() => redirected.ForEach(pair => SendThrough(pair.Context, pair.Own));

    private static void SendThrough(BaseConsumeContext context, ReceiveContext transport)
    {
        SetReceiveContext(context, transport);
        SetPublisher(context, transport.PublishEndpointProvider);
    }

    // Both are protected setters, which MassTransit's own outboxes use in the same way.
    [UnsafeAccessor(UnsafeAccessorKind.Method, Name = "set_ReceiveContext")]
    private static extern void SetReceiveContext(BaseConsumeContext context, ReceiveContext value);

    [UnsafeAccessor(UnsafeAccessorKind.Method, Name = "set_PublishEndpointProvider")]
    private static extern void SetPublisher(PublishEndpoint context, IPublishEndpointProvider value);

    private sealed class Known : List<BaseConsumeContext>;
}

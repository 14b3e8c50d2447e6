using MassTransit;
using MassTransit.Context;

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
            MassTransitInternals.SendThrough(context, holder.ReceiveContext);
    }

    public void Dispose() => redirected.ForEach(pair => MassTransitInternals.SendThrough(pair.Context, pair.Own));

    private sealed class Known : List<BaseConsumeContext>;
}

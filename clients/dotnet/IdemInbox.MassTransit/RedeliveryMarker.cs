using MassTransit;
using MassTransit.Context;

namespace IdemInbox;

// Keeps a message's identity in a redelivery after a failure that the inbox never saw, such as that of an earlier filter.
internal sealed class RedeliveryMarker(string? consumerPrefix) : IFilter<ConsumeContext>
{
    public Task Send(ConsumeContext context, IPipe<ConsumeContext> next) =>
        next.Send(MessageIdentity.Unmarked(context, consumerPrefix) is { } identity ? new Marked(context, identity) : context);

    public void Probe(ProbeContext context) => context.CreateFilterScope("idem_inbox_marker");

    private sealed class Marked(ConsumeContext context, MessageIdentity identity) : ConsumeContextProxy(context)
    {
        public override Headers Headers => identity.AddTo(base.Headers);
    }
}

using System.Runtime.ExceptionServices;
using MassTransit;

namespace IdemInbox;

// A failure that no policy may repeat. Delivery leaves it here instead of throwing it, so that it passes the
// retry and redelivery policies, and this filter, which lies outside them, moves the message to the error queue.
internal sealed class FinalFailure : IFilter<ConsumeContext>
{
    // Returns false for a message that is not the delivery's own, such as a batch.
    public static bool TryLeave<T>(ConsumeContext<T> context, string consumerType, Exception error) where T : class
    {
        if (!context.ReceiveContext.TryGetPayload(out Slot? slot) || !slot.Outer.TryGetMessage(out ConsumeContext<T>? message))
            return false;
        slot.Fail = async () =>
        {
            await message.NotifyFaulted(context.ReceiveContext.ElapsedTime, consumerType, error);
            ExceptionDispatchInfo.Throw(error);
        };
        return true;
    }

    public async Task Send(ConsumeContext context, IPipe<ConsumeContext> next)
    {
        var slot = context.ReceiveContext.GetOrAddPayload(() => new Slot(context));
        await next.Send(context);
        if (slot.Fail != null)
            await slot.Fail();
    }

    public void Probe(ProbeContext context) => context.CreateFilterScope("idem_inbox_final_failure");

    private sealed class Slot(ConsumeContext outer)
    {
        public ConsumeContext Outer => outer;

        public Func<Task>? Fail { get; set; }
    }
}

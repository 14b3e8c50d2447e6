using MassTransit;

namespace IdemInbox;

// A failure that no policy may repeat. Delivery leaves it here instead of throwing it, so that it passes the
// retry and redelivery policies, and this filter, which lies outside them, moves the message to the error queue.
internal sealed class FinalFailure : IFilter<ConsumeContext>
{
    public static void ThrowIfKnown(ConsumeContext context)
    {
        if (context.ReceiveContext.TryGetPayload(out Slot? slot) && slot.Error != null)
            throw slot.Error;
    }

    // Returns false if the pipeline lacks this filter. The caller then throws, and so does each retry, at once.
    public static bool TryLeave<T>(ConsumeContext<T> context, string consumerType, Exception error) where T : class
    {
        var slot = context.ReceiveContext.GetOrAddPayload(() => new Slot(null));
        slot.Error = error;
        if (slot.Outer == null || !slot.Outer.TryGetMessage(out ConsumeContext<T>? message))
            return false;
        slot.Notify = () => message.NotifyFaulted(context.ReceiveContext.ElapsedTime, consumerType, error);
        return true;
    }

    public async Task Send(ConsumeContext context, IPipe<ConsumeContext> next)
    {
        var slot = context.ReceiveContext.GetOrAddPayload(() => new Slot(context));
        await next.Send(context);
        if (slot.Notify == null)
            return;
        await slot.Notify();
        throw slot.Error!;
    }

    public void Probe(ProbeContext context) => context.CreateFilterScope("idem_inbox_final_failure");

    private sealed class Slot(ConsumeContext? outer)
    {
        public ConsumeContext? Outer => outer;

        public Exception? Error { get; set; }

        public Func<Task>? Notify { get; set; }
    }
}

using MassTransit;

namespace IdemInbox;

// Counts the consumers that one delivery reaches, separately for each TPurpose.
internal sealed class ConsumersOfDelivery<TPurpose>
{
    private int count;

    // True for the first consumer. Its retries are admitted only if it has remained the only one.
    public static bool Admit(ConsumeContext context)
    {
        var consumers = context.ReceiveContext.GetOrAddPayload(() => new ConsumersOfDelivery<TPurpose>());
        return (context.GetRetryAttempt() == 0 ? Interlocked.Increment(ref consumers.count) : consumers.count) <= 1;
    }
}

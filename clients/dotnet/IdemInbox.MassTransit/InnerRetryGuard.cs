using MassTransit;

namespace IdemInbox;

// A retry or redelivery policy on a consumer runs inside the filter, where it would hide a failure and let the
// failed try's work commit.
internal sealed class InnerRetryGuard : IConsumerConfigurationObserver
{
    // Allows one run of the consumer in the transaction that has just begun.
    public static void Arm<T>(ConsumeContext<T> context) where T : class =>
        context.ReceiveContext.GetOrAddPayload(() => new Runs<T>()).Count = 0;

    public void ConsumerConfigured<TConsumer>(IConsumerConfigurator<TConsumer> configurator) where TConsumer : class
    {
    }

    public void ConsumerMessageConfigured<TConsumer, TMessage>(IConsumerMessageConfigurator<TConsumer, TMessage> configurator)
        where TConsumer : class where TMessage : class => configurator.UseInlineFilter(async (context, next) =>
    {
        if (context.TryGetPayload(out Delivery<TMessage>? delivery)
            && context.ReceiveContext.TryGetPayload(out Runs<TMessage>? runs) && ++runs.Count > 1)
            throw new InvalidOperationException(
                "The consumer was retried inside its transaction. Move UseMessageRetry() to the endpoint or the bus.");
        try
        {
            await next.Send(context);
        }
        catch when (delivery != null)
        {
            await delivery.FailAsync();
            throw;
        }
    });

    private sealed class Runs<T>
    {
        public int Count;
    }
}

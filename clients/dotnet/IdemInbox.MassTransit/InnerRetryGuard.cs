using MassTransit;

namespace IdemInbox;

// A retry policy on a consumer runs inside the filter, so the work of all its tries would commit together.
internal sealed class InnerRetryGuard : IConsumerConfigurationObserver
{
    // Allows one run of the consumer in the transaction that has just begun.
    public static void Arm<T>(ConsumeContext<T> context) where T : class =>
        context.ReceiveContext.GetOrAddPayload(() => new Runs<T>()).Count = 0;

    public void ConsumerConfigured<TConsumer>(IConsumerConfigurator<TConsumer> configurator) where TConsumer : class
    {
    }

    public void ConsumerMessageConfigured<TConsumer, TMessage>(IConsumerMessageConfigurator<TConsumer, TMessage> configurator)
        where TConsumer : class where TMessage : class => configurator.UseExecute(context =>
    {
        if (context.ReceiveContext.TryGetPayload(out Runs<TMessage>? runs) && ++runs.Count > 1)
            throw new InvalidOperationException(
                "The consumer was retried inside its transaction. Move UseMessageRetry() to the endpoint or the bus.");
    });

    private sealed class Runs<T>
    {
        public int Count;
    }
}

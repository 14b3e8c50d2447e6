using System.Runtime.CompilerServices;
using MassTransit;

namespace IdemInbox;

// A retry or redelivery policy on a consumer or a saga runs inside the filter, where it would hide a failure and let the
// failed try's work commit.
internal sealed class InnerRetryGuard : IConsumerConfigurationObserver, ISagaConfigurationObserver
{
    // Validation may announce a saga more than once.
    private readonly ConditionalWeakTable<object, object?> sagas = [];

    // Allows one run of the consumer in the transaction that has just begun.
    public static void Arm<T>(ConsumeContext<T> context) where T : class =>
        context.ReceiveContext.GetOrAddPayload(() => new Runs<T>()).Count = 0;

    public void ConsumerConfigured<TConsumer>(IConsumerConfigurator<TConsumer> configurator) where TConsumer : class
    {
    }

    public void ConsumerMessageConfigured<TConsumer, TMessage>(IConsumerMessageConfigurator<TConsumer, TMessage> configurator)
        where TConsumer : class where TMessage : class =>
        configurator.UseInlineFilter(RunOnceAsync<ConsumerConsumeContext<TConsumer, TMessage>, TMessage>);

    // A saga's policies come from observers too. One that is connected only now follows them, so its filter lies inside theirs.
    public void SagaConfigured<TSaga>(ISagaConfigurator<TSaga> configurator) where TSaga : class, ISaga
    {
        if (sagas.TryAdd(configurator, null))
            configurator.ConnectSagaConfigurationObserver(new InsidePolicies());
    }

    public void StateMachineSagaConfigured<TInstance>(ISagaConfigurator<TInstance> configurator, SagaStateMachine<TInstance> stateMachine)
        where TInstance : class, ISaga, SagaStateMachineInstance
    {
    }

    public void SagaMessageConfigured<TSaga, TMessage>(ISagaMessageConfigurator<TSaga, TMessage> configurator)
        where TSaga : class, ISaga where TMessage : class
    {
    }

    private static async Task RunOnceAsync<TContext, TMessage>(TContext context, IPipe<TContext> next)
        where TContext : class, ConsumeContext<TMessage> where TMessage : class
    {
        if (context.TryGetPayload(out Delivery<TMessage>? delivery)
            && context.ReceiveContext.TryGetPayload(out Runs<TMessage>? runs) && ++runs.Count > 1)
            throw new InvalidOperationException(
                "The consumer or saga was retried inside its transaction. Move UseMessageRetry() to the endpoint or the bus.");
        try
        {
            await next.Send(context);
        }
        catch when (delivery != null)
        {
            await delivery.FailAsync();
            throw;
        }
    }

    private sealed class InsidePolicies : ISagaConfigurationObserver
    {
        public void SagaConfigured<TSaga>(ISagaConfigurator<TSaga> configurator) where TSaga : class, ISaga
        {
        }

        public void StateMachineSagaConfigured<TInstance>(ISagaConfigurator<TInstance> configurator, SagaStateMachine<TInstance> stateMachine)
            where TInstance : class, ISaga, SagaStateMachineInstance
        {
        }

        public void SagaMessageConfigured<TSaga, TMessage>(ISagaMessageConfigurator<TSaga, TMessage> configurator)
            where TSaga : class, ISaga where TMessage : class =>
            ((ISagaMessageConfigurator<TMessage>)configurator).UseInlineFilter(RunOnceAsync<ConsumeContext<TMessage>, TMessage>);
    }

    private sealed class Runs<T>
    {
        public int Count;
    }
}

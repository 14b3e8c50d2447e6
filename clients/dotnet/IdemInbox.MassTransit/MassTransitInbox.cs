using MassTransit;
using Microsoft.EntityFrameworkCore;
using Microsoft.Extensions.DependencyInjection;

namespace IdemInbox;

/// <summary>Adds the inbox to MassTransit.</summary>
public static class MassTransitInbox
{
    /// <summary>Runs the consumers of a bus or an endpoint inside <see cref="IdemInboxFilter{T}"/>.</summary>
    /// <typeparam name="TContext">The scoped DbContext that the consumers work on.</typeparam>
    /// <param name="configurator">The bus or the endpoint, before its consumers are configured.</param>
    /// <param name="context">The registration context.</param>
    /// <param name="messageTypes">Selects message types. Null selects all.</param>
    public static void UseIdemInbox<TContext>(
        this IConsumePipeConfigurator configurator, IRegistrationContext context,
        Action<IMessageTypeFilterConfigurator>? messageTypes = null) where TContext : DbContext
    {
        // A scoped filter can have only the message as a type parameter, so TContext travels as a payload.
        var payload = new ContextType(typeof(TContext));
        configurator.UseExecute(consume => consume.AddOrUpdatePayload(() => payload, existing => existing == payload
            ? existing : throw new InvalidOperationException("UseIdemInbox() was called twice for this endpoint.")));
        configurator.UseConsumeFilter(typeof(ScopedFilter<>), context, types => messageTypes?.Invoke(types));
        configurator.ConnectConsumerConfigurationObserver(new InnerRetryGuard());
    }

    private sealed class ContextType(Type value)
    {
        public Type Value => value;
    }

    private sealed class ScopedFilter<T>(IServiceProvider scope) : IFilter<ConsumeContext<T>> where T : class
    {
        public Task Send(ConsumeContext<T> context, IPipe<ConsumeContext<T>> next) =>
            new IdemInboxFilter<T>((DbContext)scope.GetRequiredService(context.GetPayload<ContextType>().Value))
                .Send(context, next);

        public void Probe(ProbeContext context) => context.CreateFilterScope("idem_inbox");
    }
}

using MassTransit;
using MassTransit.DependencyInjection;
using MassTransit.Middleware;
using Microsoft.EntityFrameworkCore;
using Microsoft.Extensions.DependencyInjection;

namespace IdemInbox;

// Takes the place of MassTransit's EF Core outbox storage.
internal sealed class OutboxContextFactory(Type contextType, IServiceProvider services, IConsumeScopeProvider scopes)
    : IOutboxContextFactory<DbContext>
{
    public async Task Send<T>(ConsumeContext<T> context, OutboxConsumeOptions options, IPipe<OutboxConsumeContext<T>> next)
        where T : class
    {
        var delivery = new Delivery<T>(context);
        var messages = new StoredMessages<T>(delivery, options, services, next);
        // Before the DbContext is created, which may take an IPublishEndpoint for its domain events.
        await using var scope = await scopes.GetScope(messages);
        await delivery.ProcessAsync(() => (DbContext)services.GetRequiredService(contextType), messages, services);
    }

    public void Probe(ProbeContext context) => context.CreateFilterScope("outboxContextFactory").Add("provider", "idem_inbox");
}

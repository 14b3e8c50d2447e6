using MassTransit;
using Microsoft.EntityFrameworkCore;

namespace IdemInbox;

/// <summary>
/// Claims a message, runs the consumer, and commits the scope's DbContext with the claim. What the consumer
/// sends goes out once its changes are saved. Throws <see cref="InvalidDataException"/> for a message that no
/// retry can help. A job runs without a claim, and must save its own changes.
/// </summary>
public class IdemInboxFilter<T>(DbContext database) : IFilter<ConsumeContext<T>> where T : class
{
    /// <inheritdoc/>
    public Task Send(ConsumeContext<T> context, IPipe<ConsumeContext<T>> next)
    {
        if (JobMessages.PassesThrough(context))
            return next.Send(context);
        var delivery = new Delivery<T>(context);
        return delivery.ProcessAsync(() => database, new HeldMessages<T>(delivery, next));
    }

    /// <inheritdoc/>
    public void Probe(ProbeContext context) => context.CreateFilterScope("idem_inbox");
}

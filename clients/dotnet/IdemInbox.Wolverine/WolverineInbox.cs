using Microsoft.EntityFrameworkCore;
using Microsoft.Extensions.DependencyInjection.Extensions;
using Wolverine;
using Wolverine.ErrorHandling;

namespace IdemInbox;

/// <summary>Adds the inbox to Wolverine.</summary>
public static class WolverineInbox
{
    /// <summary>
    /// Runs every handler inside <see cref="IdemInboxMiddleware{TContext}"/>, and moves a message to the error
    /// queue on <see cref="InvalidDataException"/>. Call it before adding policies for retries or endpoints.
    /// </summary>
    /// <typeparam name="TContext">The DbContext that the handlers work on.</typeparam>
    /// <param name="options">Wolverine's options.</param>
    /// <param name="unclaimedHandlers">
    /// The classes of the separated, batched and locally partitioned handlers that may get every copy of a message.
    /// They run on local queues without a claim, so the start fails for any that is not named.
    /// </param>
    public static WolverineOptions UseIdemInbox<TContext>(this WolverineOptions options, IEnumerable<Type>? unclaimedHandlers = null)
        where TContext : DbContext
    {
        WolverineInternals.RequireVersion();
        ContextEvents.Subscribe();
        var unclaimed = new UnclaimedHandlers([.. unclaimedHandlers ?? []]);
        options.Policies.Add(unclaimed);
        options.RouteWith(unclaimed);
        options.Policies.AddMiddleware(typeof(IdemInboxMiddleware<TContext>));
        options.Policies.Add(new SagasInClaim(typeof(IdemInboxMiddleware<TContext>), typeof(TContext)));
        options.Policies.Add(new FinalFailures());
        options.Policies.Add(new SafeEndpoints(unclaimed));
        options.Policies.Add(new ContextsFromScope(options.Services));
        options.CodeGeneration.AlwaysUseServiceLocationFor<TContext>();
        options.Services.AddIdemInbox().TryAddScoped<HandlerServices>();
        options.CodeGeneration.AlwaysUseServiceLocationFor<HandlerServices>();
        options.OnException<InvalidDataException>().MoveToErrorQueue();
        return options;
    }
}

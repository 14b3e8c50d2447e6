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
    public static WolverineOptions UseIdemInbox<TContext>(this WolverineOptions options) where TContext : DbContext
    {
        options.Policies.AddMiddleware(typeof(IdemInboxMiddleware<TContext>));
        options.Policies.Add(new SagasInClaim(typeof(IdemInboxMiddleware<TContext>), typeof(TContext)));
        options.Policies.Add(new FinalFailures());
        options.Policies.Add(new SafeEndpoints());
        options.Policies.Add(new ContextsFromScope(options.Services));
        options.CodeGeneration.AlwaysUseServiceLocationFor<TContext>();
        options.Services.AddIdemInbox().TryAddScoped<HandlerServices>();
        options.CodeGeneration.AlwaysUseServiceLocationFor<HandlerServices>();
        options.OnException<InvalidDataException>().MoveToErrorQueue();
        return options;
    }
}

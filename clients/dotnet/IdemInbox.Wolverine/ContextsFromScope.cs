using JasperFx;
using JasperFx.CodeGeneration;
using Microsoft.EntityFrameworkCore;
using Microsoft.Extensions.DependencyInjection;
using Wolverine.Configuration;
using Wolverine.Runtime.Handlers;

namespace IdemInbox;

// Has generated code take every DbContext from the handler's scope. Wolverine cannot construct one that is pooled,
// or whose options are scoped. One that it has constructed could not be told from a background task's.
internal sealed class ContextsFromScope(IServiceCollection services) : IHandlerPolicy
{
    public void Apply(IReadOnlyList<HandlerChain> chains, GenerationRules rules, IServiceContainer container)
    {
        foreach (var service in services.Where(service => service is { IsKeyedService: false, Lifetime: not ServiceLifetime.Singleton }))
            if ((service.ImplementationType ?? service.ServiceType).IsAssignableTo(typeof(DbContext)))
                rules.AlwaysUseServiceLocationFor(service.ServiceType);
    }
}

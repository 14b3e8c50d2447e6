using JasperFx;
using JasperFx.CodeGeneration;
using Wolverine.Configuration;
using Wolverine.ErrorHandling;
using Wolverine.Runtime.Handlers;

namespace IdemInbox;

// Moves a message to the error queue if a retry could repeat its writes. The rule is each handler's
// own, because those precede all the application's general rules, whenever they were added.
internal sealed class FinalFailures : IHandlerPolicy
{
    public void Apply(IReadOnlyList<HandlerChain> chains, GenerationRules rules, IServiceContainer container)
    {
        foreach (var chain in chains)
            chain.OnException(error => error.ForbidsRetry()).MoveToErrorQueue();
    }
}

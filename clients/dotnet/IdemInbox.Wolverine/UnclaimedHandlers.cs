using JasperFx;
using JasperFx.CodeGeneration;
using Wolverine;
using Wolverine.Configuration;
using Wolverine.Runtime;
using Wolverine.Runtime.Handlers;
using Wolverine.Runtime.Routing;
using Wolverine.Transports.Local;

namespace IdemInbox;

// Wolverine passes some deliveries on to a local queue under a new id, so their handlers would get every copy.
// Such a handler is refused, unless the application has named it. This class routes nothing, and is a routing
// convention only to learn when the other conventions have given the separated handlers listeners of their own.
internal sealed class UnclaimedHandlers(IReadOnlyCollection<Type> allowed) : IHandlerPolicy, IMessageRoutingConvention
{
    private (HandlerChain Chain, Type[] Handlers)[] chains = [];
    private bool hasListener, isRouted;

    // The handlers are noted now, because a saga's chain forgets them when its code is generated.
    public void Apply(IReadOnlyList<HandlerChain> chains, GenerationRules rules, IServiceContainer container) =>
        this.chains = [.. chains.Select(chain => (chain, chain.Handlers.Select(call => call.HandlerType).ToArray()))];

    // Any listener may receive any type of message.
    public void NoteListener(WolverineOptions options)
    {
        hasListener = true;
        Check(options);
    }

    public void DiscoverListeners(IWolverineRuntime runtime, IReadOnlyList<Type> handledMessageTypes)
    {
    }

    public IEnumerable<Endpoint> DiscoverSenders(Type messageType, IWolverineRuntime runtime) => [];

    // Wolverine calls this after every convention's DiscoverListeners(), unless the transports are stubbed.
    public void PreregisterSenders(IReadOnlyList<Type> handledMessageTypes, IWolverineRuntime runtime)
    {
        isRouted = true;
        Check(runtime.Options);
    }

    // The listeners usually come last, but a setup of resources at the start configures them first.
    private void Check(WolverineOptions options)
    {
        if (!hasListener || !isRouted)
            return;
        var refused = chains.Where(each => IsPassedOn(each.Chain.MessageType, options))
            .SelectMany(each => each.Handlers).Except(allowed).Select(handler => handler.Name).Order().ToArray();
        if (refused.Length > 0)
            throw new InvalidOperationException(
                $"These handlers run on local queues, where they would get every copy of a broker's message: {string.Join(", ", refused)}. " +
                "Give each separated handler a broker queue of its own, with AddStickyHandler(), and neither batch its messages " +
                "nor partition them locally. If a handler tolerates copies, or gets only this process's messages, name it in " +
                "the argument unclaimedHandlers of UseIdemInbox().");
    }

    private bool IsPassedOn(Type message, WolverineOptions options) =>
        IsBatched(message, options) || IsFannedOut(message) || WolverineInternals.IsPartitionedLocally(message, options);

    // If handlers are separated, one that takes the elements singly moves to a local queue too.
    private static bool IsBatched(Type message, WolverineOptions options) => options.BatchMappings.Any(batch =>
        batch.BatchMessageType == message
        || (batch.ElementType == message && options.MultipleHandlerBehavior == MultipleHandlerBehavior.Separated));

    // A listener passes a message on only if all its handlers are bound to local queues. An unbound chain has no endpoints.
    private bool IsFannedOut(Type message) => chains
        .Where(each => each.Chain.MessageType == message && each.Handlers.Length > 0)
        .All(each => each.Chain.Endpoints.Count > 0 && each.Chain.Endpoints.All(endpoint => endpoint is LocalQueue));
}

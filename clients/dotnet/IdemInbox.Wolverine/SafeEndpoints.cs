using System.Text.RegularExpressions;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Options;
using Wolverine.Configuration;
using Wolverine.Persistence.Durability;
using Wolverine.Runtime;
using Wolverine.Transports.Local;

namespace IdemInbox;

// Replaces the transports' defaults that lose or repeat messages, and refuses the listeners that still would.
// Wolverine applies an endpoint's own configuration after all policies, so what the application has chosen stays.
internal sealed partial class SafeEndpoints(UnclaimedHandlers unclaimed) : IEndpointPolicy
{
    public static bool IsInProcess(Uri? address) => address?.Scheme is null or "local" or "stub";

    // LocalQueueFor<T>() is the exception that Wolverine applies before the policies, so its choice has to be asked for.
    public static bool IsMadeDurable(Endpoint endpoint, IWolverineRuntime runtime) =>
        endpoint is LocalQueue { Role: not EndpointRole.System } && runtime.Storage is not NullMessageStore
        && !WolverineInternals.HasChosenMode(endpoint);

    public void Apply(Endpoint endpoint, IWolverineRuntime runtime)
    {
        if (IsMadeDurable(endpoint, runtime))
            endpoint.Mode = EndpointMode.Durable;
        if (endpoint.Role == EndpointRole.System || IsInProcess(endpoint.Uri))
            return;
        var hasStore = runtime.Storage is not NullMessageStore;
        // A buffered listener acknowledges first, and only a durable endpoint's messages can be stored with a claim.
        var isBuffered = endpoint is { IsListener: true, Mode: EndpointMode.BufferedInMemory };
        if (hasStore && (isBuffered || MayBeSentTo(endpoint)) && endpoint.SupportsMode(EndpointMode.Durable))
            endpoint.Mode = EndpointMode.Durable;
        else if (isBuffered && endpoint.SupportsMode(EndpointMode.Inline))
            endpoint.Mode = EndpointMode.Inline;
        var lacksStore = isBuffered && endpoint.Mode == EndpointMode.BufferedInMemory && endpoint.SupportsMode(EndpointMode.Durable);
        if (lacksStore)
            endpoint.Mode = EndpointMode.Durable;   // to see whether the application chooses another mode
        _ = new AfterConfiguration(endpoint, () => Check(endpoint, runtime, lacksStore));
    }

    // A reply may go to any address. One that is stored for a temporary queue could outlive that, and never be sent.
    // A listener shares its mode with its sender, and an inline one would lose its order for a reply that may never come.
    private static bool MayBeSentTo(Endpoint endpoint) =>
        endpoint.Subscriptions.Count > 0 || (!endpoint.IsListener && !TemporaryReplyQueue().IsMatch(endpoint.Uri.ToString()));

    // Wolverine too knows another process's queue for replies only by its name. The separator depends on the transport.
    [GeneratedRegex("wolverine[-./]response", RegexOptions.IgnoreCase)]
    private static partial Regex TemporaryReplyQueue();

    private void Check(Endpoint endpoint, IWolverineRuntime runtime, bool lacksStore)
    {
        SenderIds.KeepIn(endpoint);
        if (!endpoint.IsListener)
            return;
        unclaimed.NoteListener(runtime.Options);
        BusConsumers.Of(runtime.Services.GetRequiredService<IOptions<IdemInboxOptions>>().Value).Admit(endpoint.Uri);
        SenderIds.RequireIn(endpoint, runtime);
        if (lacksStore && endpoint.Mode == EndpointMode.Durable)
            throw new InvalidOperationException(
                $"The listener {endpoint.Uri} acknowledges a message before it is handled, so a crash loses messages that IdemInbox " +
                "never sees. Give Wolverine a message store, or accept that by calling BufferedInMemory() on the listener.");
    }

    private sealed class AfterConfiguration : DelayedEndpointConfiguration<Endpoint>
    {
        public AfterConfiguration(Endpoint endpoint, Action check) : base(endpoint) => add(_ => check());
    }
}

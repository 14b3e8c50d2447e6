using System.Diagnostics;
using System.Runtime.CompilerServices;
using Microsoft.AspNetCore.Http;
using Microsoft.AspNetCore.Mvc.Abstractions;
using Microsoft.AspNetCore.Routing;

namespace IdemInbox;

// Applies [RequireIdempotencyKey] to minimal APIs, which run no MVC filters. A convention or a MatcherPolicy would need a
// registration, and forgetting that would fail silently. Routing's diagnostic event needs none.
internal sealed class AttributedHandlers : IObserver<DiagnosticListener>, IObserver<KeyValuePair<string, object?>>
{
    private const string Matched = "Microsoft.AspNetCore.Routing.EndpointMatched";

    private static readonly Lazy<IDisposable> Subscription = new(() => DiagnosticListener.AllListeners.Subscribe(new AttributedHandlers()));

    private readonly ConditionalWeakTable<RouteEndpoint, RouteEndpoint> endpoints = [];

    public static void Watch() => _ = Subscription.Value;

    public void OnNext(DiagnosticListener value)
    {
        if (value.Name == "Microsoft.AspNetCore")
            value.Subscribe(this, name => name == Matched);
    }

    public void OnNext(KeyValuePair<string, object?> value)
    {
        if (value is { Key: Matched, Value: HttpContext http } && http.GetEndpoint() is RouteEndpoint endpoint && IsUnwrapped(endpoint.Metadata))
            http.SetEndpoint(endpoints.GetValue(endpoint, _ => Wrap(endpoint, http.RequestServices)));
    }

    public void OnError(Exception error)
    {
    }

    public void OnCompleted()
    {
    }

    private static bool IsUnwrapped(EndpointMetadataCollection metadata) => metadata.GetMetadata<RequireIdempotencyKeyAttribute>() != null
        && metadata.GetMetadata<ActionDescriptor>() == null && metadata.GetMetadata<IdempotencyKeyOptions>() == null;

    private static RouteEndpoint Wrap(RouteEndpoint endpoint, IServiceProvider services)
    {
        // Routing then runs the endpoint that it matched, not its replacement.
        if (endpoint.Metadata.Any(item => item.GetType().Name == "ShortCircuitMetadata"))
            throw new InvalidOperationException($"{endpoint.DisplayName} uses ShortCircuit(), so it must call RequireIdempotencyKey().");
        var idempotent = endpoint.Metadata.GetRequiredMetadata<RequireIdempotencyKeyAttribute>()
            .CreateEndpoint(endpoint.Metadata, endpoint.DisplayName, endpoint.RoutePattern.RawText, services);
        return new(http => idempotent.InvokeAsync(http, endpoint.RequestDelegate!),
            endpoint.RoutePattern, endpoint.Order, endpoint.Metadata, endpoint.DisplayName);
    }
}

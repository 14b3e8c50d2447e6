using Microsoft.AspNetCore.Builder;
using Microsoft.AspNetCore.Http;
using Microsoft.AspNetCore.Mvc.Controllers;
using Microsoft.AspNetCore.Routing;
using Microsoft.EntityFrameworkCore;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Options;
using Npgsql;

namespace IdemInbox;

/// <summary>Adds the Idempotency-Key header to endpoints, route groups and controllers.</summary>
public static class IdempotencyKeyEndpoints
{
    /// <summary>
    /// Runs the handler once per key, commits its response with its work, and replays that response to retries.
    /// The transaction is on the DbContext that the handler or its controller takes as a parameter. Without one,
    /// the handler must work on <see cref="GetInboxConnection"/>. GET, HEAD and OPTIONS need no key.
    /// </summary>
    public static TBuilder RequireIdempotencyKey<TBuilder>(this TBuilder builder, Action<IdempotencyKeyOptions>? configure = null)
        where TBuilder : IEndpointConventionBuilder
    {
        builder.Finally(endpoint => Wrap(endpoint, () => HandlerContext.Find(endpoint.Metadata, endpoint.DisplayName), configure));
        return builder;
    }

    /// <summary>Requires a key, for a handler that reaches its scoped DbContext through other services.</summary>
    public static IEndpointConventionBuilder RequireIdempotencyKey<TContext>(
        this IEndpointConventionBuilder builder, Action<IdempotencyKeyOptions>? configure = null) where TContext : DbContext
    {
        builder.Finally(endpoint => Wrap(endpoint, () => new(typeof(TContext)), configure));
        return builder;
    }

    /// <summary>Returns the connection whose transaction holds this request's key. Do not commit or dispose it.</summary>
    public static NpgsqlConnection GetInboxConnection(this HttpContext http) => HeldKeyOf(http).Connection;

    /// <summary>
    /// Returns the outbox of this request's key. Its messages commit with the response; see <see cref="IdempotencyKeyOptions.Publisher"/>.
    /// </summary>
    public static ClaimOutbox GetInboxOutbox(this HttpContext http) => HeldKeyOf(http).Outbox;

    // Starts from what the application set with services.Configure<IdempotencyKeyOptions>().
    internal static IdempotencyKeyOptions OptionsFor(string? route, IServiceProvider services, Action<IdempotencyKeyOptions>? configure)
    {
        var options = services.GetService<IOptionsFactory<IdempotencyKeyOptions>>()?.Create(Options.DefaultName) ?? new();
        configure?.Invoke(options);
        options.Consumer ??= "http " + route;
        return options;
    }

    private static HeldKey HeldKeyOf(HttpContext http) => http.Features.Get<Lazy<HeldKey>>()?.Value
        ?? throw new InvalidOperationException("This request holds no Idempotency-Key; see RequireIdempotencyKey().");

    private static void Wrap(EndpointBuilder endpoint, Func<HandlerContext?> context, Action<IdempotencyKeyOptions>? configure)
    {
        // An endpoint's own call comes before its group's, and wins. So does a controller's attribute.
        if (endpoint.RequestDelegate is not { } handler || endpoint.Metadata.OfType<IdempotencyKeyOptions>().Any()
            || endpoint.Metadata.OfType<ControllerActionDescriptor>().Any(
                action => action.EndpointMetadata.OfType<RequireIdempotencyKeyAttribute>().Any()))
            return;
        var attribute = endpoint.Metadata.OfType<RequireIdempotencyKeyAttribute>().LastOrDefault();
        var options = OptionsFor((endpoint as RouteEndpointBuilder)?.RoutePattern.RawText ?? endpoint.DisplayName,
            endpoint.ApplicationServices, attribute == null ? configure : configure + attribute.Configure);
        endpoint.Metadata.Add(options);
        var idempotent = new IdempotentEndpoint(new(() => attribute?.Context is { } type ? new(type) : context()), options);
        endpoint.RequestDelegate = http => idempotent.InvokeAsync(http, handler);
    }
}

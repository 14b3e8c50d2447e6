using System.Runtime.CompilerServices;
using System.Runtime.ExceptionServices;
using Microsoft.AspNetCore.Http;
using Microsoft.AspNetCore.Mvc.Abstractions;
using Microsoft.AspNetCore.Mvc.Filters;
using Microsoft.AspNetCore.Routing;

namespace IdemInbox;

/// <summary>
/// RequireIdempotencyKey() for a controller, an action or a minimal API's handler. Set the other options with
/// <c>services.Configure&lt;IdempotencyKeyOptions&gt;()</c>.
/// </summary>
[AttributeUsage(AttributeTargets.Class | AttributeTargets.Method)]
public sealed class RequireIdempotencyKeyAttribute : Attribute, IAsyncResourceFilter
{
    private readonly ConditionalWeakTable<ActionDescriptor, IdempotentEndpoint> endpoints = [];

    /// <summary>Requires the header.</summary>
    public RequireIdempotencyKeyAttribute() => AttributedHandlers.Watch();

    /// <summary>The DbContext's type, if the action reaches it through other services.</summary>
    public Type? Context { get; set; }

    /// <inheritdoc cref="IdempotencyKeyOptions.Consumer"/>
    public string? Consumer { get; set; }

    /// <inheritdoc cref="IdempotencyKeyOptions.UnsavedChanges"/>
    public UnsavedChanges UnsavedChanges { get; set; }

    /// <inheritdoc/>
    public Task OnResourceExecutionAsync(ResourceExecutingContext context, ResourceExecutionDelegate next)
    {
        // An action's attribute overrides its controller's.
        if (!context.IsEffectivePolicy(this))
            return next();
        var http = context.HttpContext;
        var endpoint = endpoints.GetValue(context.ActionDescriptor, action =>
            CreateEndpoint([action], action.DisplayName, (http.GetEndpoint() as RouteEndpoint)?.RoutePattern.RawText, http.RequestServices));
        return endpoint.InvokeAsync(http, async _ =>
        {
            if (await next() is { Exception: { } error, ExceptionHandled: false })
                ExceptionDispatchInfo.Throw(error);
        });
    }

    internal IdempotentEndpoint CreateEndpoint(IEnumerable<object> metadata, string? name, string? route, IServiceProvider services) => new(
        new(() => Context == null ? HandlerContext.Find(metadata, name) : new(Context)),
        IdempotencyKeyEndpoints.OptionsFor(route ?? name, services, Configure));

    internal void Configure(IdempotencyKeyOptions options)
    {
        options.Consumer = Consumer ?? options.Consumer;
        if (UnsavedChanges != default)
            options.UnsavedChanges = UnsavedChanges;
    }
}

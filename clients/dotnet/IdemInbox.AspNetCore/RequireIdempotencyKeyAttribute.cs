using System.Runtime.CompilerServices;
using System.Runtime.ExceptionServices;
using Microsoft.AspNetCore.Http;
using Microsoft.AspNetCore.Mvc.Abstractions;
using Microsoft.AspNetCore.Mvc.Filters;
using Microsoft.AspNetCore.Routing;

namespace IdemInbox;

/// <summary>
/// RequireIdempotencyKey() for a controller or one of its actions.
/// Like any MVC filter, it has no effect on a minimal API's handler. Set the other options with
/// <c>services.Configure&lt;IdempotencyKeyOptions&gt;()</c>.
/// </summary>
[AttributeUsage(AttributeTargets.Class | AttributeTargets.Method)]
public sealed class RequireIdempotencyKeyAttribute : Attribute, IAsyncResourceFilter
{
    private readonly ConditionalWeakTable<ActionDescriptor, IdempotentEndpoint> endpoints = [];

    /// <summary>The DbContext's type, if the action reaches it through other services.</summary>
    public Type? Context { get; set; }

    /// <inheritdoc cref="IdempotencyKeyOptions.Consumer"/>
    public string? Consumer { get; set; }

    /// <inheritdoc/>
    public Task OnResourceExecutionAsync(ResourceExecutingContext context, ResourceExecutionDelegate next)
    {
        // An action's attribute overrides its controller's.
        if (!context.IsEffectivePolicy(this))
            return next();
        var http = context.HttpContext;
        var endpoint = endpoints.GetValue(context.ActionDescriptor, action => new(
            new(() => Context == null ? HandlerContext.Find([action], action.DisplayName) : new(Context)),
            IdempotencyKeyEndpoints.OptionsFor((http.GetEndpoint() as RouteEndpoint)?.RoutePattern.RawText ?? action.DisplayName,
                http.RequestServices, options => options.Consumer = Consumer ?? options.Consumer)));
        return endpoint.InvokeAsync(http, async _ =>
        {
            if (await next() is { Exception: { } error, ExceptionHandled: false })
                ExceptionDispatchInfo.Throw(error);
        });
    }
}

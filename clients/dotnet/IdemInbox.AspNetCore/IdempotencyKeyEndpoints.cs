using System.Data;
using System.Data.Common;
using System.Reflection;
using Microsoft.AspNetCore.Builder;
using Microsoft.AspNetCore.Http;
using Microsoft.AspNetCore.Mvc.Controllers;
using Microsoft.AspNetCore.Routing;
using Microsoft.EntityFrameworkCore;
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
        builder.Finally(endpoint => Wrap(endpoint, () => FindContextType(endpoint), configure));
        return builder;
    }

    /// <summary>Requires a key, for a handler that reaches its scoped DbContext through other services.</summary>
    public static IEndpointConventionBuilder RequireIdempotencyKey<TContext>(
        this IEndpointConventionBuilder builder, Action<IdempotencyKeyOptions>? configure = null) where TContext : DbContext
    {
        builder.Finally(endpoint => Wrap(endpoint, () => typeof(TContext), configure));
        return builder;
    }

    /// <summary>Returns the connection whose transaction holds this request's key. Do not commit or dispose it.</summary>
    public static NpgsqlConnection GetInboxConnection(this HttpContext http) => http.Features.Get<Lazy<NpgsqlConnection>>()?.Value
        ?? throw new InvalidOperationException("This request holds no Idempotency-Key; see RequireIdempotencyKey().");

    private static void Wrap(EndpointBuilder endpoint, Func<Type?> contextType, Action<IdempotencyKeyOptions>? configure)
    {
        // An endpoint's own call comes before its group's, and wins.
        if (endpoint.RequestDelegate == null || endpoint.Metadata.OfType<IdempotencyKeyOptions>().Any())
            return;
        var options = new IdempotencyKeyOptions();
        configure?.Invoke(options);
        options.Consumer ??= "http " + ((endpoint as RouteEndpointBuilder)?.RoutePattern.RawText ?? endpoint.DisplayName);
        endpoint.Metadata.Add(options);
        endpoint.RequestDelegate = new IdempotentEndpoint(endpoint.RequestDelegate, new(contextType), options).InvokeAsync;
    }

    private static Type? FindContextType(EndpointBuilder endpoint)
    {
        var types = endpoint.Metadata.SelectMany<object, MethodBase>(item => item switch
        {
            MethodInfo handler => [handler],
            ControllerActionDescriptor action => [action.MethodInfo, .. action.ControllerTypeInfo.GetConstructors()],
            _ => [],
        }).SelectMany(method => method.GetParameters()).Select(parameter => parameter.ParameterType).Distinct().ToList();

        return types.FindAll(typeof(DbContext).IsAssignableFrom) switch
        {
            [var only] => only,
            [] when !types.Exists(HasOwnConnection) => null,
            _ => throw new InvalidOperationException(
                $"{endpoint.DisplayName} could write outside the transaction of its Idempotency-Key. " +
                "Use HttpContext.GetInboxConnection(), or name the DbContext with RequireIdempotencyKey<TContext>()."),
        };
    }

    private static bool HasOwnConnection(Type type) =>
        type.IsAssignableTo(typeof(IDbConnection)) || type.IsAssignableTo(typeof(DbDataSource))
        || (type.IsGenericType && type.GetGenericTypeDefinition() == typeof(IDbContextFactory<>));
}

using System.Data;
using System.Data.Common;
using System.Reflection;
using Microsoft.AspNetCore.Http;
using Microsoft.AspNetCore.Mvc;
using Microsoft.AspNetCore.Mvc.Controllers;
using Microsoft.EntityFrameworkCore;
using Microsoft.Extensions.DependencyInjection;

namespace IdemInbox;

// The DbContext that a handler works on, as the container knows it.
internal sealed record HandlerContext(Type Type, object? Key = null)
{
    // Null if the handler takes none.
    public static HandlerContext? Find(IEnumerable<object> metadata, string? handlerName)
    {
        var services = metadata.SelectMany(item => item switch
        {
            MethodInfo handler => ParametersOf(handler),
            ControllerActionDescriptor action => ParametersOf(action.MethodInfo)
                .Concat(action.ControllerTypeInfo.GetConstructors().SelectMany(ParametersOf))
                .Concat(action.ControllerTypeInfo.GetProperties()
                    .Where(property => property.IsDefined(typeof(FromServicesAttribute)))
                    .Select(property => new HandlerContext(property.PropertyType))),
            _ => [],
        }).Distinct().ToList();

        return services.FindAll(service => service.Type.IsAssignableTo(typeof(DbContext))) switch
        {
            [var only] => only,
            [] when !services.Exists(service => HasOwnConnection(service.Type)) => null,
            _ => throw new InvalidOperationException(
                $"{handlerName} could write outside the transaction of its Idempotency-Key. " +
                "Use HttpContext.GetInboxConnection() instead of a parameter that has its own connection, or name " +
                "the DbContext with RequireIdempotencyKey<TContext>() or [RequireIdempotencyKey(Context = ...)]."),
        };
    }

    public DbContext Resolve(IServiceProvider services) =>
        (DbContext)(Key == null ? services.GetRequiredService(Type) : services.GetRequiredKeyedService(Type, Key));

    private static IEnumerable<HandlerContext> ParametersOf(MethodBase method) => method.GetParameters().SelectMany(parameter =>
        parameter.IsDefined(typeof(AsParametersAttribute))
            ? MembersOf(parameter.ParameterType)
            : [new(parameter.ParameterType, parameter.GetCustomAttribute<FromKeyedServicesAttribute>()?.Key)]);

    // A record has both a parameter and a property for each member; only the parameter has the service key.
    private static IEnumerable<HandlerContext> MembersOf(Type type)
    {
        var parameters = type.GetConstructors().SelectMany(ParametersOf).ToList();
        return parameters.Concat(type.GetProperties()
            .Where(property => !parameters.Exists(parameter => parameter.Type == property.PropertyType))
            .Select(property => new HandlerContext(property.PropertyType)));
    }

    private static bool HasOwnConnection(Type type) =>
        type.IsAssignableTo(typeof(IDbConnection)) || type.IsAssignableTo(typeof(DbDataSource))
        || (type.IsGenericType && type.GetGenericTypeDefinition() == typeof(IDbContextFactory<>));
}

using System.Collections.Concurrent;
using System.Reflection;
using Microsoft.Extensions.DependencyInjection;

namespace IdemInbox;

// Finds the changes that would be lost with a handler's scope. Without the registrations, it knows only
// the contexts that have the scope's options, or that the scope resolves by their class.
internal sealed class ScopedContexts(IServiceCollection? services)
{
    private readonly ConcurrentDictionary<Type, ServiceDescriptor[]> registrations = [];

    // The states of those changes. handedOver: the entities that another context saves.
    public string[] DroppedStates(UntypedContext context, IServiceProvider scope, IEnumerable<object> handedOver)
    {
        try
        {
            if (!EndsWith(scope, context) || context.Changes().ToList() is not [_, ..] changes)
                return [];
            return [.. changes.ExceptBy(handedOver, change => change.Entity, ReferenceEqualityComparer.Instance)
                .Select(change => change.State)];
        }
        catch (TargetInvocationException error) when (error.InnerException is InvalidOperationException)
        {
            return [];      // the context has been disposed, or is in no state to be saved
        }
    }

    // Any other context, such as a singleton or a background task's, may be in use or be saved later.
    private bool EndsWith(IServiceProvider scope, UntypedContext context) => context.HasOptionsFrom(scope) || (services == null
        ? Resolve(scope, context.Type, key: null).Contains(context.Instance)
        : registrations.GetOrAdd(context.Type, RegistrationsOf).Any(service => service.Lifetime == ServiceLifetime.Transient
            || Resolve(scope, service.ServiceType, service.ServiceKey).Contains(context.Instance)));

    private static IEnumerable<object?> Resolve(IServiceProvider scope, Type type, object? key)
    {
        try
        {
            return scope.GetKeyedServices(type, key);
        }
        catch (Exception)
        {
            return [];      // it works only in a web request, so the handler did not get it either
        }
    }

    private ServiceDescriptor[] RegistrationsOf(Type context) => [.. services!.Where(service =>
        service.Lifetime != ServiceLifetime.Singleton && context.IsAssignableTo(
            (service.IsKeyedService ? service.KeyedImplementationType : service.ImplementationType)
            ?? service.ServiceType))];
}

using System.Collections;
using System.Collections.Concurrent;
using System.Diagnostics;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Logging;

namespace IdemInbox;

// A runner that was registered without a DbContext saves none. This fails a try that leaves changes
// in one of its scope's contexts, which would otherwise be recorded as processed without its work.
// The package does not reference EF Core, so contexts are read by the names of their public members.
internal sealed partial class UnsavedContextGuard(
    InboxHandler handler, Type[] contextTypes, ILogger log)
{
    private const string EfCore = "Microsoft.EntityFrameworkCore";

    // The contexts on which the running handler has called SaveChanges(). Subscribing to each one
    // would mean creating it before the handler has, for example, chosen its tenant.
    private static readonly AsyncLocal<ConcurrentQueue<object>?> Saved = new();
    private static readonly Lazy<IDisposable> Subscription =
        new(() => DiagnosticListener.AllListeners.Subscribe(new SaveObserver()));

    private bool hasWarned;

    public static InboxHandler Around(InboxHandler handler, IServiceCollection services, ILogger log)
    {
        var types = services
            .Where(service => service is { Lifetime: ServiceLifetime.Scoped, IsKeyedService: false }
                && IsContext(service.ImplementationType ?? service.ServiceType))
            .Select(service => service.ServiceType).Distinct().ToArray();
        if (types.Length == 0)
            return handler;
        _ = Subscription.Value;
        return new UnsavedContextGuard(handler, types, log).HandleAsync;
    }

    private static bool IsContext(Type? type) =>
        type != null && (type.FullName == $"{EfCore}.DbContext" || IsContext(type.BaseType));

    private static object Property(object owner, string name) =>
        owner.GetType().GetProperty(name)!.GetValue(owner)!;

    // The states of the changed entities. What remains after SaveChanges() is the handler's affair,
    // such as a row whose unique violation it has caught.
    private static string[] UnsavedStates(IServiceProvider scope, Type type)
    {
        try
        {
            var context = scope.GetRequiredService(type);
            if (Saved.Value!.Contains(context))
                return [];
            var tracker = Property(context, "ChangeTracker");
            var entries = tracker.GetType().GetMethod("Entries", 0, [])!.Invoke(tracker, null);
            return [.. ((IEnumerable)entries!).Cast<object>()
                .Select(entry => $"{Property(entry, "State")}").Where(state => state != "Unchanged")];
        }
        catch (Exception)
        {
            return [];      // the context works only in a web request, or has been disposed
        }
    }

    private async Task HandleAsync(InboxWork work, CancellationToken cancellation)
    {
        Saved.Value = new();
        await handler(work, cancellation);
        foreach (var type in contextTypes)
        {
            var states = UnsavedStates(work.Services, type);
            if (states.Length == 0)
                continue;
            var problem = $"The handler left unsaved changes in {type.Name}. To save them with the " +
                $"claim, register it with AddIdemInboxRunner<{type.Name}, THandler>() from " +
                "IdemInbox.EntityFrameworkCore. If they are intended, set AllowUnsavedChanges.";
            // A handler may load and change an entity, and then write it with SQL of its own.
            if (!work.HasUsedConnection || states.Any(state => state != "Modified"))
                throw new InvalidOperationException(problem);
            if (!Interlocked.Exchange(ref hasWarned, true))
                LogUnsaved(log, problem);
        }
    }

    [LoggerMessage(LogLevel.Warning, "{Problem}")]
    private static partial void LogUnsaved(ILogger log, string problem);

    private sealed class SaveObserver
        : IObserver<DiagnosticListener>, IObserver<KeyValuePair<string, object?>>
    {
        private const string Saving = $"{EfCore}.Update.SaveChangesStarting";

        public void OnNext(DiagnosticListener value)
        {
            if (value.Name == EfCore)
                value.Subscribe(this, name => name == Saving && Saved.Value != null);
        }

        public void OnNext(KeyValuePair<string, object?> value)
        {
            if (value.Key == Saving)
                Saved.Value?.Enqueue(Property(value.Value!, "Context"));
        }

        public void OnCompleted()
        {
        }

        public void OnError(Exception error)
        {
        }
    }
}

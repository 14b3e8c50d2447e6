using System.Reflection;

namespace IdemInbox;

// Refuses two handlers in this process that share a consumer, and so each other's retries.
internal static class StartedRunners
{
    private static readonly List<(ConsumerAddress Address, MethodInfo Handler, CancellationToken Stopping)> Running = [];

    // Holds the consumer for this handler until the runner is stopped. The closures of one lambda are one handler.
    public static void Add(Service service, MethodInfo handler)
    {
        var address = service.Address;
        lock (Running)
        {
            Running.RemoveAll(other => other.Stopping.IsCancellationRequested);
            if (Running.Exists(other => other.Address == address && other.Handler != handler))
                throw new InvalidOperationException(
                    $"Consumer '{service.Name}' already has another handler in this process, and they would run each " +
                    "other's retries. Give each handler its own consumer, or stop the earlier runner first.");
            Running.Add((address, handler, service.Lifetime.Stopping));
        }
    }
}

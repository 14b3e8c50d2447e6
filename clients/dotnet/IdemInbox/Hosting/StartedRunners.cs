using System.Reflection;

namespace IdemInbox;

// Notices two runners in this process that share a consumer's letters, but not its handler.
internal static class StartedRunners
{
    private static readonly List<(ConsumerAddress Address, MethodInfo Handler)> Running = [];

    public static void Add(Service service, MethodInfo handler)
    {
        var address = service.Address;
        lock (Running)
        {
            if (Running.Exists(other => other.Address == address && other.Handler != handler))
                service.Log.ReportOnce(RunnerEvent.SharedConsumer);
            Running.Add((address, handler));
        }
        service.Lifetime.Stopping.Register(() =>
        {
            lock (Running)
                Running.Remove((address, handler));
        });
    }
}

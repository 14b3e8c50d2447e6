using System.Reflection;

namespace IdemInbox;

// Notices two runners in this process that share a consumer's letters, but not its handler.
internal static class StartedRunners
{
    private static readonly List<(Address Address, MethodInfo Handler)> Running = [];

    public static void Add(Runtime runtime, MethodInfo handler)
    {
        var pool = runtime.Pool;
        var address = new Address(
            pool.Host, pool.Port, pool.Database ?? pool.Username, runtime.Inbox.Schema, runtime.Name);
        lock (Running)
        {
            if (Running.Exists(other => other.Address == address && other.Handler != handler))
                runtime.Log.ReportOnce(RunnerEvent.SharedConsumer);
            Running.Add((address, handler));
        }
        runtime.Lifetime.Stopping.Register(() =>
        {
            lock (Running)
                Running.Remove((address, handler));
        });
    }

    private sealed record Address(
        string? Host, int Port, string? Database, string Schema, string Consumer);
}

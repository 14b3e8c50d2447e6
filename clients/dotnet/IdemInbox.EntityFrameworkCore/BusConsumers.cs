using System.Collections.Concurrent;
using System.Runtime.CompilerServices;
using Microsoft.Extensions.Logging;

namespace IdemInbox;

// Names the consumers of one application's bus listeners, and warns if two listeners are one consumer. It refuses
// nothing, because listeners that never get the same id can share a consumer.
internal sealed partial class BusConsumers(IdemInboxOptions options)
{
    private const string Remedy = "Name each listener in IdemInboxOptions.ConsumerNames. A new name has no records, so first " +
        "copy the old ones, as 'Consumer names' in docs/packages/dotnet.md describes.";

    private static readonly IdemInboxOptions Defaults = new();
    private static readonly ConditionalWeakTable<IdemInboxOptions, BusConsumers> Applications = [];

    private readonly ConcurrentDictionary<Uri, bool> checkedListeners = [];
    private readonly ConcurrentDictionary<string, Uri> firstListeners = [];

    public static BusConsumers Of(IdemInboxOptions? options) => Applications.GetValue(options ?? Defaults, key => new(key));

    // Stored records have these names, so the formula must never change. Without a path, the last segment is "/".
    public static string DerivedName(Uri address, string? prefix) => prefix + address.Segments[^1];

    public string NameOf(Uri address, ILogger? log)
    {
        // A query, such as "?temporary=true", only configures the listener.
        var listener = address.Query == "" ? address : new(address.GetLeftPart(UriPartial.Path));
        var consumer = options.ConsumerNames.TryGetValue(listener, out var name)
            ? options.ConsumerPrefix + name : DerivedName(address, options.ConsumerPrefix);
        if (log != null && checkedListeners.TryAdd(listener, true))
            WarnIfShared(listener, consumer, log);
        return consumer;
    }

    private void WarnIfShared(Uri listener, string consumer, ILogger log)
    {
        var first = firstListeners.GetOrAdd(consumer, listener);
        // Two listeners that were given the same name share it on purpose.
        if (first != listener && !(IsNamed(first) && IsNamed(listener)))
            LogShared(log, first, listener, consumer);
        // The other listener may be in another process.
        else if (!IsNamed(listener) && listener.AbsolutePath == "/")
            LogNoPath(log, listener, consumer);
    }

    private bool IsNamed(Uri listener) => options.ConsumerNames.ContainsKey(listener);

    [LoggerMessage(LogLevel.Warning,
        "The listeners {First} and {Second} are one consumer, '{Consumer}'. If both get a message with the same id, " +
        "one of them skips it. " + Remedy)]
    private static partial void LogShared(ILogger log, Uri first, Uri second, string consumer);

    [LoggerMessage(LogLevel.Warning,
        "The listener {Listener} has no path, so it shares the consumer '{Consumer}' with any other such listener, even in " +
        "another process. If two get a message with the same id, one of them skips it. " + Remedy)]
    private static partial void LogNoPath(ILogger log, Uri listener, string consumer);
}

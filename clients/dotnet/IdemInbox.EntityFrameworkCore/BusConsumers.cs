using System.Collections.Concurrent;
using System.Runtime.CompilerServices;

namespace IdemInbox;

// Names the consumers of one application's bus listeners. Two listeners that are one consumer skip each other's
// messages after a fan-out, so that is refused unless both were given the name.
internal sealed class BusConsumers(IdemInboxOptions options)
{
    private const string Remedy = "Give each listener a name in IdemInboxOptions.ConsumerNames.";

    private const string Renaming =
        "Any new name has no records, so first copy the old ones, as 'Consumer names' in docs/packages/buses.md describes.";

    private static readonly IdemInboxOptions Defaults = new();
    private static readonly ConditionalWeakTable<IdemInboxOptions, BusConsumers> Applications = [];

    private readonly ConcurrentDictionary<string, Uri> firstListeners = [];

    public static BusConsumers Of(IdemInboxOptions? options) => Applications.GetValue(options ?? Defaults, key => new(key));

    // Stored records have these names, so the formula must never change. Without a path, the last segment is "/".
    public static string DerivedName(Uri address, string? prefix) => prefix + address.Segments[^1];

    public string NameOf(Uri address) => options.ConsumerNames.TryGetValue(WithoutQuery(address), out var name)
        ? options.ConsumerPrefix + name : DerivedName(address, options.ConsumerPrefix);

    // Returns the listener's name, or throws if that is unsafe.
    public string Admit(Uri address)
    {
        var (listener, consumer) = (WithoutQuery(address), NameOf(address));
        // The other listener may be in another process.
        if (!IsNamed(listener) && listener.AbsolutePath == "/")
            throw new InvalidOperationException(
                $"The listener {listener} has no path, so it would share the consumer '{consumer}' with every other such listener, " +
                $"and they would skip each other's messages. {Remedy} If it is the only one, the name \"/\" keeps its records. {Renaming}");
        var first = firstListeners.GetOrAdd(consumer, listener);
        if (first != listener && !(IsNamed(first) && IsNamed(listener)))
            throw new InvalidOperationException(
                $"The listeners {first} and {listener} would be one consumer, '{consumer}', and skip each other's messages. " +
                $"{Remedy} {Renaming}");
        return consumer;
    }

    // A query, such as "?temporary=true", only configures the listener.
    private static Uri WithoutQuery(Uri address) => address.Query == "" ? address : new(address.GetLeftPart(UriPartial.Path));

    private bool IsNamed(Uri listener) => options.ConsumerNames.ContainsKey(listener);
}

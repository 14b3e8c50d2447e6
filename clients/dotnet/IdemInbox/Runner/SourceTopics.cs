using System.Collections.Immutable;
using System.Text.RegularExpressions;

namespace IdemInbox;

// Tells a runner's own stored messages from those of another handler under the same consumer. Thread-safe.
internal sealed class SourceTopics
{
    private ImmutableList<Regex> patterns = [];

    public void Add(string topic)
    {
        var pattern = new Regex(topic is ['^', ..] ? topic : $"^{Regex.Escape(topic)}$");
        ImmutableInterlocked.Update(ref patterns, known => known.Add(pattern));
    }

    public InvalidMessageException? RefusalOf(ConsumedMessage stored) =>
        patterns.IsEmpty || stored.Properties.Topic is not { } topic || patterns.Exists(each => each.IsMatch(topic)) ? null : new(
            $"The message came from the topic '{topic}', which this runner does not read; give each handler its own " +
            "consumer. If the topic was renamed, subscribe to its old name too. Then replay the message.");
}

namespace IdemInbox;

// Checks the application's Kafka settings, and divides them between consumer and producer.
internal static class KafkaSettings
{
    // librdkafka warns of a setting that is meant for the other kind of client. These are prefixes.
    private static readonly string[] ConsumerOnly =
    [
        "auto.", "check.crcs", "coordinator.", "dotnet.consumer.", "enable.auto.", "enable.partition.",
        "fetch.", "group.", "heartbeat.", "isolation.", "max.partition.", "max.poll.", "partition.",
        "queued.", "session.",
    ];

    private static readonly string[] ProducerOnly =
    [
        "acks", "batch.", "compression.", "delivery.", "dotnet.producer.", "enable.gapless.",
        "enable.idempotence", "linger.", "message.send.", "message.timeout.", "partitioner", "queue.",
        "request.", "retries", "sticky.",
    ];

    private static readonly Rule EarlyCommit =
        new(["false", "0"], "could commit the offset of a record that is neither processed nor stored");

    private static readonly Rule WeakAcks =
        new(["all", "-1"], "would confirm messages that a broker's failure can still lose");

    private static readonly Rule NoReports = new(["true"], "would leave every message unconfirmed");

    private static readonly Dictionary<string, Rule> ConsumerRules = new()
    {
        ["enable.auto.commit"] = EarlyCommit,
        ["enable.auto.offset.store"] = EarlyCommit,
        ["auto.offset.reset"] = new(
            ["earliest", "smallest", "beginning", "error"],
            "would skip the records of a partition without a valid offset"),
        ["dotnet.consumer.consume.result.fields"] = new(["all"], "could hide what identifies a record"),
    };

    private static readonly Dictionary<string, Rule> ProducerRules = new()
    {
        ["acks"] = WeakAcks,
        ["request.required.acks"] = WeakAcks,
        ["delivery.report.only.error"] = NoReports with { Safe = ["false", "0"] },
        ["dotnet.producer.enable.delivery.reports"] = NoReports,
        ["dotnet.producer.enable.background.poll"] = NoReports,
        ["transactional.id"] = new([], "needs Kafka's transactions, which the publisher does not use"),
    };

    public static Dictionary<string, string> ForConsumer(IEnumerable<KeyValuePair<string, string>> settings)
    {
        var chosen = Select(settings, ConsumerRules, without: ProducerOnly);
        if (string.IsNullOrEmpty(chosen.GetValueOrDefault("group.id")))
            throw new ArgumentException("The settings must have a group.id.");
        if (!chosen.ContainsKey("topic.auto.offset.reset"))
            chosen.TryAdd("auto.offset.reset", "earliest");
        chosen.TryAdd("topic.metadata.refresh.interval.ms", "30000");   // a paused partition notices no deletion
        chosen.TryAdd("queued.min.messages", "1000");   // a pause discards what has been fetched, so fetch little
        chosen.TryAdd("fetch.queue.backoff.ms", "100");
        if (!chosen.ContainsKey("fetch.message.max.bytes"))     // its other name
            chosen.TryAdd("max.partition.fetch.bytes", "65536");
        chosen["enable.auto.commit"] = chosen["enable.auto.offset.store"] = "false";
        chosen["enable.partition.eof"] = "true";
        return chosen;
    }

    public static Dictionary<string, string> ForProducer(IEnumerable<KeyValuePair<string, string>> settings)
    {
        var chosen = Select(settings, ProducerRules, without: ConsumerOnly);
        chosen.TryAdd("topic.metadata.propagation.max.ms", "1000");     // how long a missing topic holds a slot
        // A handler, and an ordering key, wait for each report, and would pay the usual 5 ms each time.
        if (!chosen.ContainsKey("queue.buffering.max.ms"))      // its other name
            chosen.TryAdd("linger.ms", "1");
        return chosen;
    }

    public static string[] TopicList(IEnumerable<string> topics)
    {
        string[] names = [.. topics.Distinct()];
        if (names.Length == 0 || !names.All(name => IsTopicName(name) || name is ['^', ..]))
            throw new ArgumentException(
                "The topics must be one or more valid names, or patterns that begin with ^.");
        return names;
    }

    public static bool Has(this Dictionary<string, string> settings, string name, string value) =>
        value.Equals(settings.GetValueOrDefault(name), StringComparison.OrdinalIgnoreCase);

    public static bool IsTopicName(string name) => name is { Length: > 0 and <= 249 }
        && name.All(letter => char.IsAsciiLetterOrDigit(letter) || letter is '.' or '_' or '-');

    private static Dictionary<string, string> Select(
        IEnumerable<KeyValuePair<string, string>> settings, Dictionary<string, Rule> rules, string[] without)
    {
        ArgumentNullException.ThrowIfNull(settings);
        var chosen = new Dictionary<string, string>();
        foreach (var (name, value) in settings)
        {
            // librdkafka also accepts a topic's settings with this prefix.
            var plainName = name.StartsWith("topic.", StringComparison.Ordinal) ? name["topic.".Length..] : name;
            if (rules.TryGetValue(plainName, out var rule)
                && !rule.Safe.Contains(value, StringComparer.OrdinalIgnoreCase))
                throw new ArgumentException($"Remove the setting {name}={value}, because it {rule.Harm}.");
            if (!without.Any(prefix => name.StartsWith(prefix, StringComparison.Ordinal)))
                chosen[name] = value;
        }
        if (string.IsNullOrEmpty(
            chosen.GetValueOrDefault("bootstrap.servers") ?? chosen.GetValueOrDefault("metadata.broker.list")))
            throw new ArgumentException("The settings must have bootstrap.servers.");
        return chosen;
    }

    // A setting's safe values, and what the others would do.
    private sealed record Rule(string[] Safe, string Harm);
}

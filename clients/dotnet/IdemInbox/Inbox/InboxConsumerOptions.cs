using System.Text;

namespace IdemInbox;

/// <summary>How the bodies of two messages with the same id are compared.</summary>
public enum BodyComparison
{
    /// <summary>Byte by byte, like <see cref="Claim.Content"/>.</summary>
    Bytes,

    /// <summary>Ignoring the order of keys and white space. A body that is no JSON is compared byte by byte.</summary>
    Json,

    /// <summary>Not at all.</summary>
    None,
}

/// <summary>The settings of an <see cref="InboxConsumer"/>.</summary>
public sealed record InboxConsumerOptions
{
    /// <inheritdoc cref="Claim.Schema"/>
    public string? Schema { get; set; }

    /// <summary>The default is Bytes.</summary>
    public BodyComparison Fingerprint { get; set; }

    /// <summary>How long to wait for a concurrent copy. Null leaves it to lock_timeout and the command timeout.</summary>
    public TimeSpan? MaxWait { get; set; }

    /// <summary>
    /// How often a handler may fail before its message is dead. Null means 3, which for a position follow
    /// <see cref="RetryFor"/>, because a position cannot be retried later.
    /// </summary>
    public int? Attempts { get; set; }

    /// <summary>
    /// How long one message's transient errors are not counted. The default is 5 minutes. Each process measures
    /// this in its memory, so it must not exit on the verdict Retry. A stored copy of the message becomes due if
    /// no redelivery arrives for as long, so keep this above the longest gap between redeliveries.
    /// </summary>
    public TimeSpan RetryFor { get; set; } = TimeSpan.FromMinutes(5);

    /// <summary>The first pause after a failure. It grows while failures continue. The default is 200 ms.</summary>
    public TimeSpan Pause { get; set; } = TimeSpan.FromMilliseconds(200);

    /// <summary>How long the background loops sleep when nothing is due. The default is 5 seconds.</summary>
    public TimeSpan Interval { get; set; } = TimeSpan.FromSeconds(5);

    /// <summary>Publishes what handlers send. Null leaves that to another sweeper or a relay.</summary>
    public UnsentMessagePublisher? Publisher { get; set; }

    /// <inheritdoc cref="IdemInboxOptions.SweepAfter"/>
    public TimeSpan SweepAfter { get; set; } = TimeSpan.FromMinutes(1);

    /// <inheritdoc cref="IdemInboxOptions.PublishTimeout"/>
    public TimeSpan PublishTimeout { get; set; } = Publishing.DefaultTimeout;

    /// <summary>
    /// Lets a handler leave unsaved changes in another DbContext than the one that the consumer is registered with,
    /// and write through a second instance of that one. Such changes are lost, and a retry repeats such a write.
    /// </summary>
    public bool AllowUnsavedChanges { get; set; }

    // The database would reject some of these as invalid data, which looks like a bad message.
    internal InboxConsumerOptions Validated(string consumer)
    {
        static void Require(bool condition, string message) => _ = condition ? 0 : throw new ArgumentException(message);
        static bool InRange(TimeSpan time) => time >= TimeSpan.Zero && time.TotalDays <= 1;

        Require(Encoding.UTF8.GetByteCount(consumer) is > 0 and <= 1024 && Sql.IsText(consumer), "A consumer's name must be text of 1 to 1024 bytes.");
        Require(Schema == null || (Schema != "" && Sql.IsText(Schema)), "Schema must be a name; null uses the search path.");
        Require(Enum.IsDefined(Fingerprint), "Fingerprint must be Bytes, Json or None.");
        Require(Attempts is null or > 0, "Attempts must be positive.");
        Require(RetryFor >= TimeSpan.Zero && SweepAfter >= TimeSpan.Zero, "RetryFor and SweepAfter must not be negative.");
        Require(InRange(Pause) && InRange(MaxWait ?? default), "Pause and MaxWait must be between zero and one day.");
        Require(InRange(Interval) && Interval != default && InRange(PublishTimeout) && PublishTimeout != default,
            "Interval and PublishTimeout must be positive, and at most one day.");
        return this with { };
    }
}

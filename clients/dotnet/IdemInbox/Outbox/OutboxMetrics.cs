namespace IdemInbox;

/// <summary>What a runner or a relay has sent since it was created.</summary>
/// <param name="Publishing">The calls of the publisher.</param>
/// <param name="Effects">The tries of each effect, by its name.</param>
/// <param name="Dropped">How many of the published messages no queue has taken, with Mandatory off.</param>
/// <param name="OldestUnsentSeconds">
/// The age of the sender's oldest unsent message, which is measured every five seconds. It is null
/// before that.
/// </param>
public sealed record OutboxMetrics(
    OutboxCounts Publishing, IReadOnlyDictionary<string, OutboxCounts> Effects, long Dropped,
    double? OldestUnsentSeconds)
{
    /// <summary>How many of the failed publishes and effects were parked, and so are not tried again.</summary>
    public long Parked { get; init; }
}

/// <summary>A message that is tried again counts once for each try.</summary>
public readonly record struct OutboxCounts(long Succeeded, long Failed);

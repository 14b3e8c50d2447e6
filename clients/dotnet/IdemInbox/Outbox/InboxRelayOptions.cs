namespace IdemInbox;

/// <summary>The settings of an <see cref="InboxRelay"/>.</summary>
public record InboxRelayOptions
{
    private static readonly InboxRunnerOptions Defaults = new();

    /// <inheritdoc cref="InboxRunnerOptions.Schema"/>
    public string? Schema { get; set; }

    /// <summary>Publishes the messages whose destination is no effect. Calls may overlap.</summary>
    public UnsentMessagePublisher? Publisher { get; set; }

    /// <inheritdoc cref="InboxRunnerOptions.Effects"/>
    public IReadOnlyDictionary<string, InboxEffect>? Effects { get; set; }

    /// <inheritdoc cref="IdemInboxOptions.PublishTimeout"/>
    public TimeSpan PublishTimeout { get; set; } = Defaults.PublishTimeout;

    /// <inheritdoc cref="InboxRunnerOptions.PublishConcurrency"/>
    public int? PublishConcurrency { get; set; }

    /// <summary>How long a call to the database may take. The default is 1 minute.</summary>
    public TimeSpan TimeLimit { get; set; } = Defaults.TimeLimit;

    /// <summary>How long messages in flight may take at shutdown. The default is 20 seconds.</summary>
    public TimeSpan Grace { get; set; } = Defaults.Grace;

    /// <inheritdoc cref="InboxRunnerOptions.Polling"/>
    public bool Polling { get; set; } = true;

    /// <inheritdoc cref="InboxRunnerOptions.Maintain"/>
    public bool Maintain { get; set; }

    internal InboxRunnerOptions ForService() => new()
    {
        Schema = Schema,
        Publisher = Publisher,
        Effects = Effects,
        PublishTimeout = PublishTimeout,
        PublishConcurrency = PublishConcurrency,
        TimeLimit = TimeLimit,
        Grace = Grace,
        Polling = Polling,
        Maintain = Maintain,
        SweepAfter = TimeSpan.Zero,
        Interval = TimeSpan.FromMilliseconds(500),
    };
}

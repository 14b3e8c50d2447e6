namespace IdemInbox;

// Decides how many messages the dispatcher holds for one effect or for the publisher, and so how many
// calls it makes at once. Only the dispatcher's loop uses it.
//
// The application's function may not be thread-safe, unless it has asked for concurrency or for
// order. So by default, the messages without a key are serial: their calls run one after another.
// If a take's calls have not ended within the serial timeout, the rest start together.
internal sealed class ConcurrencyLimit
{
    private const int MostSerial = 32;

    // How many keyed messages the application's publisher gets at once, by default.
    private const int KeyedPublishes = 500;

    // So that one batch is published while the database works on the next.
    private const int LargestTake = 250;

    private readonly Destinations destinations;
    private readonly bool hasSerialCalls;

    // The publisher of an application's own loop never has to be thread-safe.
    private readonly bool areKeyedCallsSerial;

    private readonly int mostSerialWhileFailing;
    private readonly HashSet<Lease> serial = [];
    private int free;

    // Not counting those that are overdue.
    private int mostSerial = MostSerial;

    // The last take had no serial message.
    private bool expectsKeys;

    // effect: null for the publisher.
    public ConcurrencyLimit(string? effect, InboxRunnerOptions options, Destinations destinations, bool isRelay)
    {
        (Effect, this.destinations) = (effect, destinations);
        Shared = effect == null ? null : EffectLimit.Of(options.Effects![effect]);
        areKeyedCallsSerial = options.Host is ServiceHost.OwnLoop or ServiceHost.OwnCall;
        mostSerialWhileFailing = isRelay ? MostSerial : options.Slots!.Value;
        // A runner without effects gives its publisher the unkeyed messages strictly one at a time.
        SerialTimeout = isRelay || options.Effects != null ? TimeSpan.FromMilliseconds(500) : null;

        if (effect != null)
            (free, hasSerialCalls) = Shared != null ? (Shared.Concurrency, false) : (MostSerial, true);
        else if ((options.PublishConcurrency ?? destinations.Broker?.Concurrency) is { } concurrency)
            (free, hasSerialCalls) = (concurrency, false);
        else
            (free, hasSerialCalls) = (KeyedPublishes, true);
    }

    public string? Effect { get; }

    // The effect's own limits, which also count the calls of other dispatchers.
    public EffectLimit? Shared { get; }

    public TimeSpan? SerialTimeout { get; }

    // A take can exceed this by one message.
    public long FreeBytes { get; private set; } = 16 << 20;

    private bool IsFailing => Effect != null && destinations.IsFailing(Effect);

    private int FreeSerial =>
        Math.Max(0, Math.Min(MostSerial, mostSerial + serial.Count(lease => lease.IsOverdue)) - serial.Count);

    // Returns how many messages may be taken now. EndTake() must follow a take.
    public int Reserve(Action wake)
    {
        // The slots hand a failing effect's messages over. Until that backlog is gone, its calls
        // overlap no more than they would have there.
        if (IsFailing)
            mostSerial = mostSerialWhileFailing;
        var count = FreeBytes > 0 ? Math.Min(free, LargestTake) : 0;
        if (hasSerialCalls && !expectsKeys)
        {
            // Taken one by one, they would never reach the timeout, however slow they were.
            var isWaiting = SerialTimeout != null && serial.Any(lease => !lease.HasStarted);
            count = isWaiting ? 0 : Math.Min(count, FreeSerial);
        }
        return Shared != null && count > 0 ? Shared.Reserve(count, wake) : count;
    }

    public void EndTake(int reserved, List<Lease> taken)
    {
        Shared?.EndTake(reserved, taken);
        if (taken.Count == 0)
            return;
        free -= taken.Count;
        FreeBytes -= taken.Sum(lease => lease.Size);
        expectsKeys = !taken.Exists(IsSerial);
    }

    public void NoteBacklogGone()
    {
        if (!IsFailing)
            mostSerial = MostSerial;
    }

    public bool IsSerial(Lease lease) => hasSerialCalls && (areKeyedCallsSerial || !lease.HasKey);

    // False if there are too many, as when a take has expected keys.
    public bool TryAdmitSerial(Lease lease) => FreeSerial > 0 && serial.Add(lease);

    public void Release(Lease lease)
    {
        free++;
        FreeBytes += lease.Size;
        serial.Remove(lease);
        Shared?.Release(lease);
    }
}

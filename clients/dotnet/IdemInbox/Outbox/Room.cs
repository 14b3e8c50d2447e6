namespace IdemInbox;

// How many messages the dispatcher may hold for the broker, or for one effect.
//
// The application's function may not be thread-safe, unless it has asked for concurrency or for
// order. So in a room that takes turns, the messages without a key run one after another.
internal sealed class Room(string? effect, int size)
{
    public const int MostInTurn = 32;

    // So that one batch is published while the database works on the next.
    private const int LargestTake = 250;

    private readonly HashSet<Lease> inTurn = [];
    private int free = size;
    private bool expectsKeys;

    // Null for the broker's room.
    public string? Effect => effect;

    public bool TakesTurns { get; init; }

    // Whether the rest of a take starts together once its first messages have been slow.
    public bool LosesPatience { get; init; }

    public EffectLimit? Limit { get; init; }

    // A take can exceed this by one message.
    public long FreeBytes { get; private set; } = 16 << 20;

    // How many messages may be in turn, not counting those that are overdue.
    public int Turns { get; set; } = MostInTurn;

    // Those beyond it are extra.
    public int UsualTurns { get; set; } = MostInTurn;

    public int TurnsInUse => inTurn.Count(lease => !lease.IsOverdue);

    private int FreeTurns =>
        Math.Max(0, Math.Min(MostInTurn, Turns + inTurn.Count(lease => lease.IsOverdue)) - inTurn.Count);

    // Returns how many messages to take. Call EndTake() after that.
    public int Reserve(Action wake)
    {
        var count = FreeBytes > 0 ? Math.Min(free, LargestTake) : 0;
        if (TakesTurns && !expectsKeys)
        {
            // Taken one by one, they would never run out of patience, however slow they were.
            var isWaiting = LosesPatience && inTurn.Any(lease => !lease.HasStarted);
            count = isWaiting ? 0 : Math.Min(count, FreeTurns);
        }
        return Limit != null && count > 0 ? Limit.Reserve(count, wake) : count;
    }

    public void EndTake(int reserved, List<Lease> taken)
    {
        Limit?.EndTake(reserved, taken);
        if (taken.Count == 0)
            return;
        free -= taken.Count;
        FreeBytes -= taken.Sum(lease => lease.Size);
        expectsKeys = !taken.Exists(MustTakeTurns);
    }

    public bool MustTakeTurns(Lease lease) => TakesTurns && !lease.HasKey;

    // False if there are too many, as when a take has expected keys.
    public bool TryJoinTurns(Lease lease)
    {
        lease.IsExtra = inTurn.Count(other => !other.IsExtra && !other.IsOverdue) >= UsualTurns;
        return FreeTurns > 0 && inTurn.Add(lease);
    }

    public void Leave(Lease lease)
    {
        free++;
        FreeBytes += lease.Size;
        inTurn.Remove(lease);
        Limit?.Release(lease);
    }
}

using System.Diagnostics;

namespace IdemInbox;

// A message that the dispatcher has taken, until it has seen the try end.
internal sealed class Lease(UnsentMessage stored, int tryNumber)
{
    public static readonly TimeSpan Length = TimeSpan.FromSeconds(15);
    public static readonly TimeSpan RenewalInterval = TimeSpan.FromSeconds(5);

    // Its headers still contain the note.
    public UnsentMessage Stored => stored;

    public int TryNumber => tryNumber;

    public int Failures { get; init; }

    public string? LatestError { get; init; }

    public bool HasKey { get; init; }

    public DateTime StoredAt { get; init; }

    public long Size => stored.Body.Length + (stored.Headers?.Length ?? 0);

    // A Stopwatch timestamp.
    public long RenewedAt { get; set; }

    public TimeSpan SinceRenewal => Stopwatch.GetElapsedTime(RenewedAt);

    // Another relay has taken it, or an operator has settled it.
    public bool IsLost { get; set; }

    public bool HasStarted { get; set; }

    // Its effect has outlasted the publish timeout.
    public bool IsOverdue { get; set; }
}

// The name of a try in the database's functions.
internal readonly record struct TryId(Guid Message, int Number)
{
    // A handler publishes without taking.
    public const int HandlersNumber = 0;

    public static TryId Of(Lease lease) => new(lease.Stored.Id, lease.TryNumber);

    public static TryId OfHandler(UnsentMessage message) => new(message.Id, HandlersNumber);
}

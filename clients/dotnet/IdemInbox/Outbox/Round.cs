namespace IdemInbox;

// What the dispatcher tells the database in one transaction, and what it asks of it.
internal sealed class Round
{
    public List<Guid> Confirmed { get; } = [];

    public List<TryId> GivenBack { get; } = [];

    public List<FailedTry> Failed { get; } = [];

    public List<Lease> Renewing { get; set; } = [];

    public List<Take> Takes { get; set; } = [];

    public bool MeasuresAge { get; set; }

    public bool HasOutcomes => Confirmed.Count + GivenBack.Count + Failed.Count > 0;

    public bool IsEmpty => !HasOutcomes && Renewing.Count + Takes.Count == 0 && !MeasuresAge;
}

internal sealed record FailedTry(TryId Try, SendFailure Failure, string IncomingId, Exception Error);

internal sealed record Take(ConcurrencyLimit Limit, int Count);

// What a round has got from the database.
internal sealed class Answer
{
    // For each of the round's takes.
    public List<List<Lease>> Taken { get; } = [];

    public HashSet<Guid> Lost { get; } = [];

    public HashSet<Guid> Parked { get; } = [];

    public double? OldestUnsentSeconds { get; set; }
}

namespace IdemInbox;

/// <summary>The result of <see cref="InboxRunner.TryOnceAsync"/>.</summary>
/// <param name="Outcome">Claimed if the handler ran and its work has committed.</param>
/// <param name="Sent">What the handler sent, in order. It remains in the outbox.</param>
public sealed record InboxTryResult(Outcome Outcome, IReadOnlyList<UnsentMessage> Sent);

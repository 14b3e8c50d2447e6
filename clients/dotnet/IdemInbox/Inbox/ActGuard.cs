using System.Collections.Immutable;
using Npgsql;

namespace IdemInbox;

// Knows that a handler is running, for the calls of ActAsync() that it makes. If such a call returned without
// its side effect, a handler that ignores the outcome would commit, and no retry would follow.
internal sealed class ActGuard : IDisposable
{
    private static readonly AsyncLocal<ActGuard?> Ambient = new();

    private readonly IClaim held;
    private readonly string pool;
    private volatile bool hasEnded;

    // The calls that have performed their side effect or found it done.
    private ImmutableHashSet<(string Consumer, string Id)> done = [];

    // It lasts for the rest of the calling async method, and for what that starts.
    public ActGuard(IClaim held, NpgsqlConnection connection)
    {
        (this.held, pool) = (held, connection.ConnectionString);
        Ambient.Value = this;
    }

    // A task that a handler has started may outlive it.
    public static ActGuard? Current => Ambient.Value is { hasEnded: false } running ? running : null;

    public void Dispose() => hasEnded = true;

    public async Task<Outcome> RunAsync(NpgsqlDataSource database, Claim claim, Func<Claim, Task<Outcome>> act)
    {
        // The same names may belong to another inbox, so they are tried, but without waiting.
        var hasOwnNames = claim.Consumer == held.Consumer && $"{claim.MessageId}" == $"{held.MessageId}";
        var outcome = await act(hasOwnNames ? claim with { MaxWait = TimeSpan.Zero } : claim);
        // During a retry, the record of the failed message makes it a duplicate instead.
        if (hasOwnNames && (outcome == Outcome.Busy || (outcome == Outcome.Duplicate && IsOwnInbox(database, claim))))
            throw new InvalidOperationException(
                "ActAsync() cannot use the claim of the handler that calls it. Send a message " +
                "to one of a runner's effects instead; see AddEffect() and the option Effects.");
        if (outcome is not (Outcome.Claimed or Outcome.Duplicate))
            throw new InvalidOperationException($"ActAsync() has neither performed its side effect nor found it done ({outcome}).");
        var isFirst = ImmutableInterlocked.Update(ref done, names => names.Add((claim.Consumer, $"{claim.MessageId}")));
        // Only a duplicate counts, because the same names may belong to another inbox.
        return isFirst || outcome == Outcome.Claimed ? outcome : throw new InvalidOperationException(
            "This handler has already called ActAsync() with the same id and consumer, so the second side effect " +
            "was not performed. Use another consumer's name for it.");
    }

    private bool IsOwnInbox(NpgsqlDataSource database, Claim claim) =>
        new ConsumerAddress(new(pool), held.Schema ?? "", "")
        == new ConsumerAddress(new(database.ConnectionString), claim.Schema ?? held.Schema ?? "", "");
}

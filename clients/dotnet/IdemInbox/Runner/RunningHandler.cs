using System.Security.Cryptography;
using System.Text;
using Npgsql;

namespace IdemInbox;

// One call of a runner's handler, as its sends and its calls of ActAsync() need to know it.
internal sealed class RunningHandler(Service service, string messageId, bool isSendPrepared)
{
    private static readonly AsyncLocal<RunningHandler?> Ambient = new();

    private Dictionary<string, int>? sendsByEffect;
    private volatile bool hasEnded;
    private volatile bool hasSkippedAct;

    // A task that a handler has started may outlive it.
    public static RunningHandler? Current => Ambient.Value is { hasEnded: false } running ? running : null;

    // Whether it has sent a message with an ordering key, and one without.
    public bool HasSentKeyed { get; private set; }

    public bool HasSentUnkeyed { get; private set; }

    // Only for TryOnceAsync().
    public List<UnsentMessage>? Sent { get; init; }

    public async Task RunAsync(Func<Task> handle)
    {
        Ambient.Value = this;
        try
        {
            await handle();
        }
        finally
        {
            hasEnded = true;
        }
        // The handler may have dealt with that outcome, so its try must not fail.
        if (hasSkippedAct)
            service.Log.Report(RunnerEvent.ActSkipped, null, messageId);
    }

    public async Task<Guid> SendAsync(
        NpgsqlConnection connection, NpgsqlParameter[] parameters, bool hasKey, CancellationToken cancellation)
    {
        HasSentKeyed |= hasKey;
        HasSentUnkeyed |= !hasKey;
        return await service.Sending.SendAsync(connection, parameters, isSendPrepared, cancellation);
    }

    // For a keyed message that is not marked as an effect. Without a key, the slot finds this mistake.
    public void CheckTaker(string destination)
    {
        // TryOnceAsync() needs no publisher.
        if (Sent == null && service.Options is { Publisher: null, Effects: { Count: > 0 } effects }
            && !effects.ContainsKey(destination))
            service.Log.ReportOnce(RunnerEvent.NoTaker, ErrorText.Printable(destination, 200));
    }

    // Null unless the message is for an effect. If a failover loses the commit and the message is
    // processed again, its effects get the same keys. So this formula must never change.
    public string? NextIdempotencyKey(string? destination, bool isMarked, string? idName)
    {
        if (destination == null || !(isMarked || service.Options.Effects?.ContainsKey(destination) == true))
            return null;
        sendsByEffect ??= [];
        var number = sendsByEffect[destination] = sendsByEffect.GetValueOrDefault(destination) + 1;
        // A named message is counted too, so that naming it changes no other message's key. The second
        // NUL tells the name "2" from the second message.
        var place = idName == null ? $"{number}" : $"\0{idName}";
        var hash = SHA256.HashData(
            Encoding.UTF8.GetBytes($"{service.Name}\0{messageId}\0{destination}\0{place}"));
        return new Guid(hash.AsSpan(0, 16), bigEndian: true).ToString();
    }

    public async Task<Outcome> GuardActAsync(
        NpgsqlDataSource database, Claim claim, Func<Claim, Task<Outcome>> act)
    {
        service.Log.ReportOnce(RunnerEvent.ActInHandler);
        // The same names may belong to another inbox, so they are tried, but without waiting.
        var hasOwnNames = claim.Consumer == service.Name && $"{claim.MessageId}" == messageId;
        var outcome = await act(hasOwnNames ? claim with { MaxWait = TimeSpan.Zero } : claim);
        // During a retry, the record of the failed message makes it a duplicate instead.
        if (hasOwnNames
            && (outcome == Outcome.Busy || (outcome == Outcome.Duplicate && IsOwnInbox(database, claim))))
            throw new InvalidOperationException(
                "ActAsync() cannot use the claim of the handler that calls it. Send a message " +
                "to one of the runner's effects instead; see AddEffect() and the option Effects.");
        if (outcome is not (Outcome.Claimed or Outcome.Duplicate))
            hasSkippedAct = true;
        return outcome;
    }

    private bool IsOwnInbox(NpgsqlDataSource database, Claim claim) => service.Address ==
        new ConsumerAddress(new(database.ConnectionString), claim.Schema ?? service.Inbox.Schema, claim.Consumer);
}

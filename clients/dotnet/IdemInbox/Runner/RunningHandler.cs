using System.Security.Cryptography;
using System.Text;
using Npgsql;

namespace IdemInbox;

// One call of a runner's handler, as its sends need to know it.
internal sealed class RunningHandler(Service service, string messageId, bool isSendPrepared)
{
    private Dictionary<string, int>? sendsByEffect;

    // Whether it has sent a message with an ordering key, and one without.
    public bool HasSentKeyed { get; private set; }

    public bool HasSentUnkeyed { get; private set; }

    // Only for TryOnceAsync().
    public List<UnsentMessage>? Sent { get; init; }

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
}

using RabbitMQ.Client;

namespace IdemInbox;

// A connection from which the broker stops reading while it is short of memory or disk.
internal sealed class BlockableConnection : IAsyncDisposable
{
    // A short block is waited out. During a longer one publishing fails at once, to free the slots.
    private static readonly TimeSpan ShortBlock = TimeSpan.FromSeconds(5);

    private volatile CancellationTokenSource stalled = new();
    private volatile string reason = "";

    public BlockableConnection(IConnection client)
    {
        Client = client;
        Channels = new(client);
        client.ConnectionBlockedAsync += (_, block) =>
        {
            reason = block.Reason;
            stalled.CancelAfter(ShortBlock);
            return Task.CompletedTask;
        };
        client.ConnectionUnblockedAsync += (_, _) =>
        {
            stalled.CancelAfter(Timeout.InfiniteTimeSpan);
            stalled = new();
            return Task.CompletedTask;
        };
    }

    public IConnection Client { get; }

    public PublishingChannels Channels { get; }

    // Cancelled once the current block, or the next one, has lasted long.
    public CancellationToken Stalled => stalled.Token;

    public bool CanPublish => Client.IsOpen && !stalled.IsCancellationRequested;

    // The client can write a message to a channel just after it has confirmed that channel's closing.
    // The broker then closes the connection, so this is no outage, but the result of a refusal.
    public bool EndedAtRefusal => Client.CloseReason?.ReplyCode == Constants.ChannelError;

    public IOException BlockError() => new($"RabbitMQ has blocked publishing: {reason}");

    public async ValueTask DisposeAsync() => await Client.DiscardAsync();
}

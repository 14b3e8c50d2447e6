// Publishes to RabbitMQ from a runner or a relay that does not poll. Copy this file, and add the
// packages IdemInbox and RabbitMQ.Client:
//
//     var rabbit = new ConfirmedPublisher(url);
//     services.AddIdemInboxRunner("orders", handler,
//         (_, options) => (options.Polling, options.Publisher) = (false, rabbit.PublishAsync));
using System.Net.Security;
using RabbitMQ.Client;

namespace IdemInbox;

/// <summary>Publishes one message at a time, with its destination as the routing key.</summary>
public sealed class ConfirmedPublisher : IDisposable
{
    // A frozen process sends no heartbeats, and is not always told that its connection has gone.
    private static readonly TimeSpan LongestIdle = TimeSpan.FromSeconds(5);

    private readonly ConnectionFactory broker;
    private readonly string exchange;
    private readonly SemaphoreSlim publishing = new(1);
    private IConnection? connection;
    private IChannel? channel;

    // By the wall clock, because the monotonic one may stand still during a freeze.
    private DateTime confirmedAt;

    public ConfirmedPublisher(string url, string exchange = "")
    {
        broker = new() { Uri = new(url), AutomaticRecoveryEnabled = false };
        // Given a URL, the client would accept a certificate for any other host.
        broker.Ssl.AcceptablePolicyErrors = SslPolicyErrors.None;
        this.exchange = exchange;
    }

    /// <summary>Returns once the broker has confirmed the message. Throws if no queue takes it.</summary>
    public async Task PublishAsync(UnsentMessage message, CancellationToken cancellation)
    {
        var properties = new BasicProperties
        {
            MessageId = $"{message.Id}",    // by which the receiver's inbox drops copies
            Persistent = true,
            Headers = InboxHeaders.FromJson(message.Headers),
            Type = message.Properties.Type,
            ContentType = message.Properties.ContentType,
            CorrelationId = message.Properties.CorrelationId,
            ReplyTo = message.Properties.ReplyTo,
        };
        if (message.Properties.OrderingKey is { } key)
            properties.Headers["idem-ordering-key"] = key;

        await publishing.WaitAsync(cancellation);
        try
        {
            var open = await OpenChannelAsync(cancellation);
            // The client may be stuck in a read or a write, whatever its token says.
            await open.BasicPublishAsync(
                    message.Properties.Exchange ?? exchange, message.Destination, mandatory: true, properties,
                    message.Body, cancellation)
                .AsTask().WaitAsync(cancellation);
            confirmedAt = DateTime.UtcNow;
        }
        catch
        {
            Disconnect();
            throw;
        }
        finally
        {
            publishing.Release();
        }
    }

    public void Dispose()
    {
        Disconnect();
        publishing.Dispose();
    }

    private async Task<IChannel> OpenChannelAsync(CancellationToken cancellation)
    {
        if (channel is { IsOpen: true } && DateTime.UtcNow - confirmedAt < LongestIdle)
            return channel;
        Disconnect();
        connection = await broker.CreateConnectionAsync(cancellation).WaitAsync(cancellation);
        var confirming = new CreateChannelOptions(
            publisherConfirmationsEnabled: true, publisherConfirmationTrackingEnabled: true);
        return channel = await connection.CreateChannelAsync(confirming, cancellation).WaitAsync(cancellation);
    }

    // Does not wait, because the broker may never answer.
    private void Disconnect()
    {
        _ = connection?.DisposeAsync().AsTask();
        (connection, channel) = (null, null);
    }
}

using System.Collections.Concurrent;
using RabbitMQ.Client;
using RabbitMQ.Client.Exceptions;

namespace IdemInbox;

// Publishes with confirmations. It has a connection of its own, because a broker that is short of
// memory stops reading from publishers, which would also hold up acknowledgements. Each message in
// flight has a channel to itself, because the broker closes a channel to refuse a message.
internal sealed class RabbitPublisher(ConnectionFactory broker, string exchange) : IAsyncDisposable
{
    private readonly SemaphoreSlim connecting = new(1);
    private readonly ConcurrentStack<IChannel> idle = [];
    private IConnection? connection;

    public async Task PublishAsync(UnsentMessage message, CancellationToken cancellation)
    {
        var headers = InboxHeaders.FromJson(message.Headers);
        if (!headers.Keys.Append(message.Destination).All(RabbitConsumer.IsShortString))
            throw new InvalidMessageException(
                "A routing key or header name has at most 255 bytes.");
        var properties = new BasicProperties
        {
            MessageId = $"{message.Id}",
            Persistent = true,
            Headers = headers,
        };
        var channel = await BorrowChannelAsync(cancellation);
        try
        {
            await channel.BasicPublishAsync(
                exchange, message.Destination, mandatory: true, properties, message.Body,
                cancellation);
        }
        catch (OperationInterruptedException refusal) when (
            refusal.ShutdownReason?.ReplyCode == Constants.PreconditionFailed)
        {
            throw new InvalidMessageException(refusal.ShutdownReason.ReplyText, refusal);
        }
        finally
        {
            idle.Push(channel);
        }
    }

    public async ValueTask DisposeAsync()
    {
        if (connection != null)
            await connection.DiscardAsync();
    }

    private async Task<IChannel> BorrowChannelAsync(CancellationToken cancellation)
    {
        while (idle.TryPop(out var channel))
        {
            if (channel.IsOpen)
                return channel;
            await channel.DisposeAsync();
        }
        await connecting.WaitAsync(cancellation);
        try
        {
            if (connection is not { IsOpen: true })
            {
                await DisposeAsync();
                connection = null;
                connection = await broker.CreateConnectionAsync(cancellation);
            }
            return await connection.CreateChannelAsync(new(
                publisherConfirmationsEnabled: true, publisherConfirmationTrackingEnabled: true),
                cancellation);
        }
        finally
        {
            connecting.Release();
        }
    }
}

internal static class RabbitConnections
{
    // Neither throws nor waits long for a broker that does not answer.
    public static Task DiscardAsync(this IConnection connection) =>
        connection.DisposeAsync().AsTask().EndsWithinAsync(TimeSpan.FromSeconds(2));
}

// RabbitMQ for those that bring no bus: the publisher, and a consumer which acknowledges what
// was committed.
using System.Text.Json;
using Npgsql;
using RabbitMQ.Client;
using RabbitMQ.Client.Events;

namespace Frameworks;

public static class Publisher
{
    // Every tenth message is published twice: at once, or 300 messages later. The last 400 are not,
    // so that all copies have been delivered when these are done.
    public static async Task PublishAsync(int first, int last, int perSecond)
    {
        await using var connection = await new ConnectionFactory { Uri = Stock.Broker }.CreateConnectionAsync();
        await using var channel = await connection.CreateChannelAsync();
        var started = DateTime.UtcNow;

        for (var item = first; item <= last; item++)
        {
            var early = started.AddSeconds((double)(item - first) / perSecond) - DateTime.UtcNow;
            if (early > TimeSpan.Zero)
                await Task.Delay(early);
            await SendAsync(channel, item);
            if (item % 20 == 0 && item <= last - 400)
                await SendAsync(channel, item);
            if (item % 20 == 10 && item - 300 >= first && item <= last - 100)
                await SendAsync(channel, item - 300);
        }
    }

    private static async Task SendAsync(IChannel channel, int item)
    {
        var properties = new BasicProperties
        {
            MessageId = new Guid(item, 0, 0x7000, 0x80, 0, 0, 0, 0, 0, 0, 0).ToString(),
            ContentType = "application/json",
            Persistent = true,
        };
        await channel.BasicPublishAsync("", Stock.Queue, mandatory: true, properties,
            JsonSerializer.SerializeToUtf8Bytes(new Reserve(item)));
    }
}

public static class Consumer
{
    public static Task DeclareAsync(IChannel channel) =>
        channel.QueueDeclareAsync(Stock.Queue, durable: true, exclusive: false, autoDelete: false);

    public static async Task ConsumeAsync(int handlers, Func<Guid, Reserve, Task> handle)
    {
        var connection = await new ConnectionFactory { Uri = Stock.Broker }.CreateConnectionAsync();
        var channel = await connection.CreateChannelAsync(
            new(false, false, consumerDispatchConcurrency: (ushort)handlers));
        await DeclareAsync(channel);
        await channel.BasicQosAsync(0, 100, false);
        var consumer = new AsyncEventingBasicConsumer(channel);
        consumer.ReceivedAsync += async (_, delivery) =>
        {
            var id = Guid.Parse(delivery.BasicProperties.MessageId!);
            var message = JsonSerializer.Deserialize<Reserve>(delivery.Body.Span)!;
            try
            {
                await handle(id, message);
            }
            catch (Exception error) when (error is NpgsqlException || error.InnerException is NpgsqlException)
            {
                await Task.Delay(100);      // the server is restarting
                await channel.BasicNackAsync(delivery.DeliveryTag, false, requeue: true);
                return;
            }
            await channel.BasicAckAsync(delivery.DeliveryTag, false);
        };
        await channel.BasicConsumeAsync(Stock.Queue, autoAck: false, consumer);
    }
}

// The handler of bench/sending.sh: one UPDATE and one outgoing message, which the broker confirms.
using System.Text.Json;
using IdemInbox;
using MassTransit;
using Npgsql;
using RabbitMQ.Client;

namespace Frameworks;

public record Reserved(int Item);

public class SendingConsumer(StockContext stock) : IConsumer<Reserve>
{
    public async Task Consume(ConsumeContext<Reserve> context)
    {
        await stock.ReserveAsync(context.Message);
        await context.Send(new Uri("queue:" + Sending.Queue), new Reserved(context.Message.Item));
    }
}

public static class SendingHandler
{
    public static async Task<Reserved> Handle(Reserve message, StockContext context)
    {
        await context.ReserveAsync(message);
        return new(message.Item);
    }
}

public static class Sending
{
    public static readonly string Queue = Stock.Queue + ".reserved";

    public static async Task NpgsqlAsync(int handlers)
    {
        var database = NpgsqlDataSource.Create(Stock.Database);
        var broker = await new ConnectionFactory { Uri = Stock.Broker }.CreateConnectionAsync();
        var channel = await broker.CreateChannelAsync(new(publisherConfirmationsEnabled: true, publisherConfirmationTrackingEnabled: true));
        await channel.QueueDeclareAsync(Queue, durable: true, exclusive: false, autoDelete: false);

        async Task Publish(UnsentMessage message, CancellationToken cancellation) => await channel.BasicPublishAsync(
            "", message.Destination, mandatory: true, new BasicProperties { MessageId = $"{message.Id}", Persistent = true },
            message.Body, cancellation);

        await Consumer.ConsumeAsync(handlers, (id, message) => database.ProcessAsync(new(id, Stock.Queue), async (connection, outbox) =>
        {
            await connection.ReserveAsync(message);
            await outbox.SendAsync(Queue, JsonSerializer.SerializeToUtf8Bytes(new Reserved(message.Item)));
        }, Publish));
    }
}

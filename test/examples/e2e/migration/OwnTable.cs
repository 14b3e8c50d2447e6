// An inbox as one writes it with EF Core: look, work, remember, all in one transaction;
// the table's key is for copies that are processed at once.
using System.Text.Json;
using Microsoft.EntityFrameworkCore;
using Microsoft.EntityFrameworkCore.Infrastructure;
using Microsoft.EntityFrameworkCore.Storage;
using Npgsql;
using RabbitMQ.Client;
using RabbitMQ.Client.Events;

[PrimaryKey(nameof(MessageId), nameof(Consumer))]
class InboxMessage
{
    public Guid MessageId { get; set; }
    public required string Consumer { get; set; }
    public DateTime ProcessedAt { get; set; }
}

class OwnTable : DbContext
{
    public const string Queue = "table.v1";

    public DbSet<InboxMessage> InboxMessages => Set<InboxMessage>();

    protected override void OnConfiguring(DbContextOptionsBuilder options) => options.UseNpgsql(Servers.Database);

    public static async Task RunAsync()
    {
        await using (var context = new OwnTable())
            await context.GetService<IRelationalDatabaseCreator>().CreateTablesAsync();

        var broker = await new ConnectionFactory { Uri = Servers.Broker }.CreateConnectionAsync();
        var channel = await broker.CreateChannelAsync(new(false, false, consumerDispatchConcurrency: 4));
        var consumer = new AsyncEventingBasicConsumer(channel);
        consumer.ReceivedAsync += async (_, message) =>
        {
            var order = JsonSerializer.Deserialize<Event>(message.Body.Span, JsonSerializerOptions.Web)!.Data;
            await ProcessAsync(Guid.Parse(message.BasicProperties.MessageId!), order);
            await channel.BasicAckAsync(message.DeliveryTag, false);
        };
        await channel.BasicQosAsync(0, 20, false);
        await channel.BasicConsumeAsync(Queue, false, consumer);
        await Task.Delay(Timeout.Infinite);
    }

    static async Task ProcessAsync(Guid id, Order order)
    {
        await using var context = new OwnTable();
        await using var transaction = await context.Database.BeginTransactionAsync();
        if (await context.InboxMessages.AnyAsync(m => m.MessageId == id && m.Consumer == Queue))
            return;
        await context.Database.ExecuteSqlAsync(
            $"INSERT INTO reservation VALUES ({Queue}, {order.Order_id}, {order.Title}, {order.Copies})");
        context.Add(new InboxMessage { MessageId = id, Consumer = Queue, ProcessedAt = DateTime.UtcNow });
        try
        {
            await context.SaveChangesAsync();
            await transaction.CommitAsync();
        }
        catch (DbUpdateException error) when (
            error.InnerException is PostgresException { SqlState: "23505", ConstraintName: "PK_InboxMessages" })
        {
            // a copy was faster
        }
    }
}

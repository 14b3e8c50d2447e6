// The work: one UPDATE. Each message has a row of its own, so that the table tells afterwards
// which message was lost, and which one took effect twice.
using Microsoft.EntityFrameworkCore;
using Microsoft.Extensions.DependencyInjection;
using Npgsql;

namespace Frameworks;

public record Reserve(int Item);

public static class Stock
{
    public static readonly string Database = Environment.GetEnvironmentVariable("NPGSQL")!;
    public static readonly Uri Broker = new(Environment.GetEnvironmentVariable("AMQP_URL")!);
    public static readonly string Queue = Environment.GetEnvironmentVariable("QUEUE")!;
    public const string Update = "UPDATE stock_item SET reserved = reserved + 1 WHERE id = $1";

    // Wolverine's integration cannot pool its contexts, so no system does. It shares their options.
    public static IServiceCollection AddStockContext(this IServiceCollection services) =>
        services.AddDbContext<StockContext>(context => context.UseNpgsql(Database), optionsLifetime: ServiceLifetime.Singleton);

    public static async Task ReserveAsync(this NpgsqlConnection connection, Reserve message)
    {
        await using var update = new NpgsqlCommand(Update, connection) { Parameters = { new() { Value = message.Item } } };
        await update.ExecuteNonQueryAsync();
    }

    public static Task ReserveAsync(this StockContext context, Reserve message) =>
        context.Items.Where(item => item.Id == message.Item)
            .ExecuteUpdateAsync(set => set.SetProperty(item => item.Reserved, item => item.Reserved + 1));
}

public class StockItem
{
    public int Id { get; set; }
    public int Reserved { get; set; }
}

public class InboxMessage
{
    public Guid MessageId { get; set; }
    public required string Consumer { get; set; }
    public DateTime ReceivedAt { get; set; }
}

public class StockContext(DbContextOptions<StockContext> options) : DbContext(options)
{
    public DbSet<StockItem> Items => Set<StockItem>();
    public DbSet<InboxMessage> Inbox => Set<InboxMessage>();

    protected override void OnModelCreating(ModelBuilder model)
    {
        model.Entity<StockItem>(item =>
        {
            item.ToTable("stock_item");
            item.Property(i => i.Id).HasColumnName("id");
            item.Property(i => i.Reserved).HasColumnName("reserved");
        });
        model.Entity<InboxMessage>(message =>
        {
            message.ToTable("inbox_message");
            message.HasKey(m => new { m.MessageId, m.Consumer });
            message.Property(m => m.MessageId).HasColumnName("message_id");
            message.Property(m => m.Consumer).HasColumnName("consumer");
            message.Property(m => m.ReceivedAt).HasColumnName("received_at");
        });
    }
}

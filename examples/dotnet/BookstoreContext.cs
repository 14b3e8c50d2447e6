using System.ComponentModel.DataAnnotations.Schema;
using Microsoft.EntityFrameworkCore;

namespace Bookstore;

[Table("stock_item")]
public class StockItem
{
    [Column("id")] public Guid Id { get; set; }
    [Column("title")] public required string Title { get; set; }
    [Column("reserved")] public int Reserved { get; set; }
}

// for the scene "check-then-process"
[Table("processed_message")]
public class ProcessedMessage
{
    [Column("id")] public Guid Id { get; set; }
}

// of the consumer of RabbitMQ
[Table("reservation"), PrimaryKey(nameof(Consumer), nameof(OrderId))]
public class Reservation
{
    [Column("consumer")] public required string Consumer { get; set; }
    [Column("order_id")] public int OrderId { get; set; }
    [Column("title")] public required string Title { get; set; }
    [Column("copies")] public int Copies { get; set; }
}

public class BookstoreContext(DbContextOptions options) : DbContext(options)
{
    public DbSet<StockItem> Stock => Set<StockItem>();
    public DbSet<ProcessedMessage> Processed => Set<ProcessedMessage>();
    public DbSet<Reservation> Reservations => Set<Reservation>();

    // CREATE EXTENSION, in migrations, too
    protected override void OnModelCreating(ModelBuilder model) => model.HasPostgresExtension("inbox", "idem_inbox");

    // One UPDATE. To load the item and save it changed would lose what other messages reserve
    // meanwhile: the inbox keeps apart copies of a message, not messages.
    public Task ReserveAsync(string title, int copies) =>
        Stock.Where(item => item.Title == title).ExecuteUpdateAsync(
            set => set.SetProperty(item => item.Reserved, item => item.Reserved + copies));
}

using System.ComponentModel.DataAnnotations.Schema;
using Microsoft.EntityFrameworkCore;

namespace Bookstore;

public record OrderPlaced(int OrderId, string Title, int Copies);

public record StockReserved(OrderPlaced Order);

public record OrderConfirmed(int OrderId);

// The table has no key, see ../schema.sql; EF Core wants to know of one.
[Table("reservation"), PrimaryKey(nameof(Consumer), nameof(OrderId))]
public class Reservation
{
    [Column("consumer")] public required string Consumer { get; set; }
    [Column("order_id")] public int OrderId { get; set; }
    [Column("title")] public required string Title { get; set; }
    [Column("copies")] public int Copies { get; set; }
}

public class BookstoreContext(DbContextOptions<BookstoreContext> options) : DbContext(options)
{
    public DbSet<Reservation> Reservations => Set<Reservation>();

    public void Reserve(string consumer, OrderPlaced order) => Reservations.Add(new()
    {
        Consumer = consumer, OrderId = order.OrderId, Title = order.Title, Copies = order.Copies,
    });
}

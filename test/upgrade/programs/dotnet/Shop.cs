using System.ComponentModel.DataAnnotations;
using Microsoft.EntityFrameworkCore;

namespace Programs;

public sealed class Shop(DbContextOptions<Shop> options) : DbContext(options)
{
    public DbSet<Book> Books => Set<Book>();

    public DbSet<Till> Tills => Set<Till>();

    public void SellDirectly() =>
        Books.ExecuteUpdate(set => set.SetProperty(book => book.Sold, book => book.Sold + 1));

    protected override void OnModelCreating(ModelBuilder modelBuilder) =>
        modelBuilder.Entity<Book>().HasQueryFilter(book => book.Sold >= 0);

    public sealed class Book
    {
        public int Id { get; set; }

        public int Sold { get; set; }

        public int? TillId { get; set; }
    }

    public sealed class Till
    {
        public int Id { get; set; }

        [ConcurrencyCheck]
        public int Total { get; set; }

        public List<Book> Books { get; } = [];
    }
}

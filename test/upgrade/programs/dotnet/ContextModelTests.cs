using System.ComponentModel.DataAnnotations.Schema;
using System.Text.Json;
using Microsoft.EntityFrameworkCore;

namespace Programs;

// Batches and endpoints inspect tracked entities, which must work however those are mapped.
public sealed class ContextModelTests : ContextProgramBase
{
    static readonly Row[] Rows =
    [
        new WithKey<byte[]> { Id = [1] },
        new WithKey<DayOfWeek> { Id = DayOfWeek.Monday },
        new WithKey<Isbn> { Id = new("0441172717") },
        new WithKey<byte> { Id = 1 },
        new WithKey<int?> { Id = 1 },
        new WithDocument(),
        new WithParts(),
        new WithoutAccessors(1),
        new Derived(),
    ];

    public static TheoryData<int> Kinds => [.. Enumerable.Range(0, Rows.Length)];

    Catalog Open() => new(new DbContextOptionsBuilder<Catalog>().UseNpgsql(ShopConnectionString).Options);

    async Task<Func<Catalog, Row>> CreateAsync(int kind)
    {
        await using var catalog = Open();
        await SqlAsync($"SET LOCAL search_path = {Name}; {catalog.Database.GenerateCreateScript()}");
        var entry = catalog.Add((object)Rows[kind]);
        await catalog.SaveChangesAsync();
        var key = entry.Property("Id").CurrentValue;
        return each => (Row)each.Find(Rows[kind].GetType(), key)!;
    }

    static void SellDirectly(Catalog catalog, Row row)
    {
        var table = catalog.Entry((object)row).Metadata.GetRootType().GetTableName();
        var sql = $"""UPDATE "{table}" SET "Sold" = 1 + "Sold" """;
        catalog.Database.ExecuteSqlRaw(sql);
    }

    [Theory]
    [MemberData(nameof(Kinds))]
    public async Task A_batch_runs_each_handler_once_on_current_values(int kind)
    {
        var (load, seen) = (await CreateAsync(kind), new List<int>());
        await HandleBatchAsync<Catalog>((catalog, _) =>
        {
            var row = load(catalog);
            seen.Add(row.Sold);
            SellDirectly(catalog, row);
        });
        Assert.Equal([0, 1, 2], seen);
    }

    public sealed class Catalog(DbContextOptions<Catalog> options) : DbContext(options)
    {
        protected override void OnModelCreating(ModelBuilder modelBuilder)
        {
            foreach (var row in Rows)
                modelBuilder.Entity(row.GetType());
            modelBuilder.Entity<WithKey<Isbn>>().Property(row => row.Id)
                .HasConversion(isbn => isbn!.Text, text => new(text));
            modelBuilder.Entity<WithKey<long>>().UseTptMappingStrategy();
            modelBuilder.Entity<WithParts>().OwnsOne(row => row.Cover).OwnsOne(cover => cover.Blurb);
            modelBuilder.Entity<WithParts>().OwnsMany(row => row.Reviews).ToJson();
            modelBuilder.Entity<WithoutAccessors>().Property(row => row.Id);
            modelBuilder.Entity<WithoutAccessors>().Property<string>("Shadow");
        }
    }

    public abstract class Row
    {
        public int Sold { get; set; }
    }

    public class WithKey<T> : Row
    {
        public T? Id { get; set; }
    }

    public sealed class Derived : WithKey<long>;

    public sealed class WithoutAccessors(int id) : Row
    {
        public int Id { get; } = id;
    }

    public sealed class WithDocument : WithKey<int>
    {
        public JsonDocument Document { get; set; } = JsonDocument.Parse("[1]");

        public JsonElement Element { get; set; } = JsonElement.Parse("[1]");

        public List<string> Tags { get; set; } = ["new"];
    }

    public sealed class WithParts : WithKey<int>
    {
        public Cover Cover { get; set; } = new();

        public List<Quote> Reviews { get; set; } = [];

        public Size Size { get; set; } = new(1, 2);
    }

    public sealed class Cover
    {
        public Quote? Blurb { get; set; } = new("good");
    }

    public sealed record Quote(string Text);

    public sealed record Isbn(string Text);

    [ComplexType]
    public sealed record Size(int Width, int Height);
}

using System.ComponentModel.DataAnnotations.Schema;
using Microsoft.EntityFrameworkCore;
using Microsoft.EntityFrameworkCore.Infrastructure;
using Microsoft.EntityFrameworkCore.Storage;

namespace Packages;

public readonly record struct CrateId(int Value);

// What Basket lacks: a converted key, a row version, optional parts, an owned collection and JSON.
[Table("crate")]
public class Crate
{
    public CrateId Id { get; set; }
    [Column("count")] public int Count { get; set; }
    public List<Slot> Slots { get; set; } = [];
    public List<Sticker> Stickers { get; set; } = [];
    public Sticker? Lid { get; set; }
    public Box? Padding { get; set; }
    public Slot? Pocket { get; set; }

    public override string ToString() => string.Join(' ', [
        .. Slots.Select(slot => $"{slot.Size}"), .. Stickers.Select(each => each.Text), Lid?.Text]);

    public class Slot
    {
        [Column("size")] public int Size { get; set; }
    }

    public class Sticker
    {
        public string Text { get; set; } = "old";
    }
}

public class Crates(Edition edition)
    : DbContext(new DbContextOptionsBuilder().UseNpgsql(edition.Name).Options)
{
    // Loaded once, as by a scoped repository.
    public Crate Held => field ??= Load();

    public static async Task CreateAsync(Edition edition)
    {
        await using var context = new Crates(edition);
        context.Run("DROP TABLE IF EXISTS crate, slot");
        await context.GetService<IRelationalDatabaseCreator>().CreateTablesAsync();
        context.Add(
            new Crate { Id = new(1), Slots = [new() { Size = 1 }], Stickers = [new()], Lid = new() });
        await context.SaveChangesAsync();
    }

    public Crate Load(int id = 1) => Set<Crate>().Single(crate => crate.Id == new CrateId(id));

    public void Run(string sql) => Database.ExecuteSqlRaw(sql.Replace("{", "{{").Replace("}", "}}"));

    protected override void OnModelCreating(ModelBuilder modelBuilder)
    {
        var crate = modelBuilder.Entity<Crate>();
        crate.Property(entity => entity.Id).HasConversion(id => id.Value, value => new(value));
        crate.Property<uint>("Version").IsRowVersion();
        crate.OwnsMany(entity => entity.Slots).ToTable("slot");
        crate.OwnsMany(entity => entity.Stickers).ToJson();
        crate.ComplexProperty(entity => entity.Padding);
        crate.OwnsOne(entity => entity.Pocket);
        crate.OwnsOne(entity => entity.Lid).ToJson();
    }
}

public class UnversionedCrates(Edition edition) : Crates(edition)
{
    protected override void OnModelCreating(ModelBuilder modelBuilder)
    {
        base.OnModelCreating(modelBuilder);
        modelBuilder.Entity<Crate>().Ignore("Version");
    }
}

using System.Collections.ObjectModel;
using System.ComponentModel;
using IdemInbox;
using Microsoft.EntityFrameworkCore;
using Microsoft.EntityFrameworkCore.Infrastructure;
using Microsoft.EntityFrameworkCore.Storage;

namespace Packages;

// A model with each kind of member that EF Core tracks.
public class Basket
{
    public int Id { get; set; }
    public string Note { get; set; } = "note";
    public int Total { get; set; }
    public List<BasketLine> Lines { get; set; } = [];
    public List<Tag> Tags { get; set; } = [];
    public Receipt? Receipt { get; set; }
    public Place Address { get; set; } = new();
    public Box Box { get; set; } = new();
    public List<Box> Extras { get; set; } = [];

    public class Place
    {
        public string Town { get; set; } = "town";
    }

    public override string ToString() => string.Join(' ', new object?[]
    {
        Note, Total, string.Concat(Lines.Select(line => line.Title).Concat(Tags.Select(tag => tag.Name)).Order(StringComparer.Ordinal)), Address.Town, Box.Size, Extras.Count, Receipt == null ? null : "receipt",
    }.OfType<object>());
}

public class Box
{
    public int Size { get; set; }
}

public class BasketLine
{
    public int Id { get; set; }
    public required string Title { get; set; }
    public Basket Basket { get; set; } = null!;
}

// It announces its changes, as a change-tracking proxy does.
public class Tag : INotifyPropertyChanging, INotifyPropertyChanged
{
    public event PropertyChangingEventHandler? PropertyChanging;

    public event PropertyChangedEventHandler? PropertyChanged;

    public int Id { get; set; }

    public ObservableCollection<Basket> Baskets { get; } = [];

    public string Name
    {
        get;
        set
        {
            PropertyChanging?.Invoke(this, new(nameof(Name)));
            field = value;
            PropertyChanged?.Invoke(this, new(nameof(Name)));
        }
    } = "t";
}

public class Receipt
{
    public int Id { get; set; }
}

public class Baskets(DbContextOptions<Baskets> options) : DbContext(options)
{
    public const string Unchanged = "note 0 ab town 0 0";

    public static async Task<int> CreateAsync(Edition edition)
    {
        await using var context = Open(edition);
        if (await edition.AskAsync("SELECT to_regclass('\"Basket\"') IS NULL") is true)
            await context.GetService<IRelationalDatabaseCreator>().CreateTablesAsync();
        var basket = context.Add(new Basket { Lines = [new() { Title = "a" }, new() { Title = "b" }] }).Entity;
        await context.SaveChangesAsync();
        return basket.Id;
    }

    public static async Task<string> ShowAsync(Edition edition, int id)
    {
        await using var context = Open(edition);
        return $"{context.Load(id)}";
    }

    public static Baskets Open(Edition edition) =>
        new(new DbContextOptionsBuilder<Baskets>().UseNpgsql(edition.Name).UseIdemInboxSavepoints().Options);

    public Basket Load(int id) => Set<Basket>().Include(basket => basket.Lines.OrderBy(line => line.Title))
        .Include(basket => basket.Receipt).Include(basket => basket.Tags).Single(basket => basket.Id == id);

    // Runs steps such as "total, save, add line" on a basket.
    public void Play(int id, string plan)
    {
        var basket = Load(id);
        foreach (var step in plan.Split(", "))
        {
            Action action = step switch
            {
                "save" => () => SaveChanges(),
                "save fails" => () => Assert.Throws<DbUpdateException>(() => SaveChanges()),
                "begin" => () => Database.BeginTransaction(),
                "commit" => Database.CommitTransaction,
                "roll back" => Database.RollbackTransaction,
                "dispose" => () => Database.CurrentTransaction!.Dispose(),
                "reload" => () =>
                {
                    ChangeTracker.Clear();
                    basket = Load(id);
                },
                "total" => () => basket.Total += 2,
                "note" => () => basket.Note = "new",
                "id" => () => basket.Id = 0,
                "parts" => () => (basket.Address.Town, basket.Box.Size) = ("new", 1),
                "address" => () => basket.Address = new() { Town = "new" },
                "extra" => () => basket.Extras.Add(new()),
                "update" => () => Update(basket),
                "bulk" => () => Set<Basket>().Where(row => row.Id == id)
                    .ExecuteUpdate(set => set.SetProperty(row => row.Total, row => row.Total + 2)),
                "add" => () => Add(new BasketLine { Title = "c", Basket = basket }),
                "add invalid" => () => Add(new BasketLine { Title = null!, Basket = basket }),
                "add line" => () => basket.Lines.Add(new() { Title = "d" }),
                "tag" => () => basket.Tags.Add(new()),
                "rename tag" => () => basket.Tags[0].Name = "u",
                "untag" => () => basket.Tags.Clear(),
                "receipt" => () => basket.Receipt = new(),
                "remove" => () => Remove(basket.Lines[0]),
                "remove line" => () => basket.Lines.RemoveAt(0),
                "remove basket" => () => Remove(basket),
                "break cycles" => () => basket.Lines.ForEach(line => line.Basket = null!),
                _ => throw new ArgumentException(step),
            };
            action();
        }
    }

    protected override void OnModelCreating(ModelBuilder modelBuilder)
    {
        modelBuilder.Entity<Tag>().HasChangeTrackingStrategy(ChangeTrackingStrategy.ChangingAndChangedNotifications);
        var basket = modelBuilder.Entity<Basket>();
        basket.OwnsOne(entity => entity.Address);
        basket.ComplexProperty(entity => entity.Box);
        basket.ComplexCollection(entity => entity.Extras, extras => extras.ToJson());
    }
}

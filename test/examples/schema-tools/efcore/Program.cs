// Migrations migrate 1|2

using Microsoft.EntityFrameworkCore;
using Microsoft.EntityFrameworkCore.Infrastructure;
using Microsoft.EntityFrameworkCore.Metadata;
using Microsoft.EntityFrameworkCore.Migrations;

namespace SchemaTools;

internal static class Program
{
    private static void Main(string[] args)
    {
        using var shop = new Shop();
        shop.Database.Migrate(args[1] == "1" ? nameof(CreateInbox) : nameof(AddTitle));
    }
}

public sealed class Shop : DbContext
{
    protected override void OnConfiguring(DbContextOptionsBuilder optionsBuilder) =>
        optionsBuilder.UseNpgsql(new Npgsql.NpgsqlConnectionStringBuilder
        {
            Host = Environment.GetEnvironmentVariable("PGHOST"),
            Database = Environment.GetEnvironmentVariable("PGDATABASE"),
        }.ConnectionString);

    protected override void OnModelCreating(ModelBuilder modelBuilder)
    {
        modelBuilder.HasPostgresExtension("inbox", "idem_inbox");
        modelBuilder.Entity("book").Property<int>("id");
    }
}

[DbContext(typeof(Shop))]
[Migration("00000000000001_CreateInbox")]
public sealed class CreateInbox : Migration
{
    // The operations come from the model, as with "dotnet ef migrations add".
    protected override void Up(MigrationBuilder migrationBuilder)
    {
        using var shop = new Shop();
        var model = shop.GetService<IDesignTimeModel>().Model.GetRelationalModel();
        migrationBuilder.Operations.AddRange(shop.GetService<IMigrationsModelDiffer>().GetDifferences(null, model));
    }
}

[DbContext(typeof(Shop))]
[Migration("00000000000002_AddTitle")]
public sealed class AddTitle : Migration
{
    protected override void Up(MigrationBuilder migrationBuilder) =>
        migrationBuilder.AddColumn<string>("title", "book", nullable: true);
}

using Bookstore;
using IdemInbox;
using Microsoft.EntityFrameworkCore;
using Microsoft.EntityFrameworkCore.Infrastructure;
using Microsoft.EntityFrameworkCore.Migrations;
using Microsoft.Extensions.DependencyInjection;
using Npgsql;

[assembly: AssemblyFixture(typeof(Packages.ExtensionEdition))]
[assembly: AssemblyFixture(typeof(Packages.PortableEdition))]

namespace Packages;

public sealed class ExtensionEdition() : Edition(InboxEdition.Extension);

public sealed class PortableEdition() : Edition(InboxEdition.Portable);

// A database in which a migration has installed one edition, in a schema that is off the search path and
// needs quoting.
public abstract class Edition(InboxEdition kind) : IAsyncLifetime
{
    public const string Schema = "My.Inbox; {0}", Quoted = $"\"{Schema}\"";

    public string Name => TestServer.Settings($"idem_dotnet_{GetType().Name}");

    public NpgsqlDataSource Source => field ??= NpgsqlDataSource.Create(Name);

    public virtual async ValueTask InitializeAsync()
    {
        await TestServer.CreateDatabaseAsync(Name);
        await using var context = Migrations();
        await context.Database.MigrateAsync();
    }

    public ValueTask DisposeAsync()
    {
        GC.SuppressFinalize(this);
        return Source.DisposeAsync();
    }

    public DbContext Migrations() => kind == InboxEdition.Extension ? new ExtensionContext(Name) : new PortableContext(Name);

    public IServiceCollection AddTo(IServiceCollection services, bool retries = true) => services
        .AddLogging().AddSingleton(Source).AddIdemInbox(options => options.Schema = Schema)
        .AddDbContext<BookstoreContext>(options => options.UseNpgsql(Name, npgsql =>
        {
            if (retries)
                npgsql.EnableRetryOnFailure();
        }).UseIdemInboxSavepoints());

    public async Task<object?> AskAsync(string sql)
    {
        await using var command = Source.CreateCommand(sql);
        return await command.ExecuteScalarAsync();
    }

    public async Task<string> OrdersAsync(string consumer) => $"{await AskAsync(
        $"SELECT string_agg(order_id::text, ' ' ORDER BY order_id) FROM reservation WHERE consumer = '{consumer}'")}";

    public static string Insert(string consumer, long order, string title = "Dune") =>
        $"INSERT INTO reservation VALUES ('{consumer}', {order}, '{title}', 1)";
}

public class ExtensionContext(string name) : DbContext(new DbContextOptionsBuilder().UseNpgsql(name).Options);

public class PortableContext(string name) : DbContext(new DbContextOptionsBuilder().UseNpgsql(name).Options);

[DbContext(typeof(ExtensionContext)), Migration("20260101000000_Install")]
public class InstallExtension() : Install(InboxEdition.Extension);

[DbContext(typeof(PortableContext)), Migration("20260101000000_Install")]
public class InstallPortable() : Install(InboxEdition.Portable);

// The tables land in "public" only if the search path was restored. Any title but Dune fails at COMMIT.
public abstract class Install(InboxEdition kind) : Migration
{
    protected override void Up(MigrationBuilder migrationBuilder) => migrationBuilder.InstallIdemInbox(kind, Edition.Schema).Sql("""
        CREATE TABLE IF NOT EXISTS book (title text PRIMARY KEY);
        INSERT INTO book VALUES ('Dune') ON CONFLICT DO NOTHING;
        CREATE TABLE IF NOT EXISTS reservation (
            consumer text, order_id int, title text REFERENCES book INITIALLY DEFERRED, copies int);
        """);
}

using Bookstore;
using IdemInbox;
using Microsoft.EntityFrameworkCore;
using Microsoft.EntityFrameworkCore.Diagnostics;
using Microsoft.EntityFrameworkCore.Infrastructure;
using Microsoft.EntityFrameworkCore.Storage;
using Npgsql;

[assembly: AssemblyFixture(typeof(Database))]
[assembly: Xunit.v3.Parallelization(Mode = Xunit.Sdk.ParallelMode.None)]

// The bookstore's tables, in a database of their own.
public sealed class Database : IAsyncLifetime
{
    public const string Reserve = "UPDATE stock_item SET reserved = reserved + 1";

    public static readonly string Name = TestServer.Settings("idem_dotnet");

    public NpgsqlDataSource Source => field ??= NpgsqlDataSource.Create(Name);

    public static DbContextOptions Options(params IInterceptor[] interceptors) =>
        new DbContextOptionsBuilder().UseNpgsql(Name, npgsql => npgsql.EnableRetryOnFailure())
            .AddInterceptors(interceptors).Options;

    public static BookstoreContext Context(params IInterceptor[] interceptors) => new(Options(interceptors));

    public async ValueTask InitializeAsync()
    {
        await TestServer.CreateDatabaseAsync(Name);
        // These tests use the packages' default, which is the search path. The model would choose the schema inbox.
        await ExecuteAsync("CREATE EXTENSION idem_inbox");
        await Source.ReloadTypesAsync();
        await using var context = Context();
        await context.GetService<IRelationalDatabaseCreator>().CreateTablesAsync();
        context.Add(new StockItem { Title = "Dune" });
        await context.SaveChangesAsync();
        // were a message processed twice, only the inbox should be there to prevent it
        await ExecuteAsync("""ALTER TABLE reservation DROP CONSTRAINT "PK_reservation" """);
    }

    public ValueTask DisposeAsync() => Source.DisposeAsync();

    public async Task ExecuteAsync(string sql) => await Source.CreateCommand(sql).ExecuteNonQueryAsync();

    public async Task<T> AskAsync<T>(string sql, params object[] values)
    {
        await using var command = Source.CreateCommand(sql);
        foreach (var value in values)
            command.Parameters.AddWithValue(value);
        return (T)(await command.ExecuteScalarAsync())!;
    }
}

static class Wait
{
    public static async Task UntilAsync(Func<Task<bool>> state)
    {
        using var patience = new CancellationTokenSource(TimeSpan.FromMinutes(3));
        while (!await state())
            await Task.Delay(20, patience.Token);
    }
}

// Makes the usual libraries of .NET fail in a runner's handler; see services.py.
using System.ComponentModel.DataAnnotations.Schema;
using System.Text.Json;
using IdemInbox;
using Microsoft.EntityFrameworkCore;
using Microsoft.Extensions.Logging.Abstractions;
using Npgsql;

await using var database = NpgsqlDataSource.Create(
    $"Host={Variable("PGHOST")};Port={Variable("PGPORT")};Database={Variable("PGDATABASE")}");

(string Kind, string Name, Func<Input, Task> Run)[] libraries =
[
    ("http", "HttpClient", async input => (await GetAsync(input)).EnsureSuccessStatusCode()),
    ("body", "HttpClient, text", async input => throw new InvalidOperationException(
        await (await GetAsync(input)).Content.ReadAsStringAsync())),
    ("json", "System.Text.Json", ParseAsync),
    ("model", "System.Text.Json", ParseAsync),
    ("json", "Json.NET", ParseWithJsonNetAsync),
    ("model", "Json.NET", ParseWithJsonNetAsync),
    ("insert", "Npgsql", input => ExecuteAsync(
        "INSERT INTO purchase VALUES ($1, $2, $3)", input.Id, input.Name, input.Copies)),
    ("insert", "EF Core", SaveAsync),
    ("query", "Npgsql", input => ExecuteAsync(input.Text)),
    ("own", "handler", input => throw new InvalidOperationException(input.Text)),
];

Func<Task> work = () => Task.CompletedTask;
await using var runner = new InboxRunner(database, "dotnet", (_, _) => work(), NullLogger.Instance);
await runner.StartAsync(CancellationToken.None);
foreach (var each in JsonSerializer.Deserialize<Trial[]>(Variable("INPUTS"), JsonSerializerOptions.Web)!)
{
    foreach (var library in libraries.Where(library => library.Kind == each.Kind))
    {
        work = () => library.Run(each.Input);
        await runner.HandleAsync(new ConsumedMessage($"{library.Name}|{each.Id}", "x"u8.ToArray()));
    }
}

static string Variable(string name) => Environment.GetEnvironmentVariable(name)!;

static async Task<HttpResponseMessage> GetAsync(Input input)
{
    using var client = new HttpClient { Timeout = TimeSpan.FromSeconds(input.Seconds) };
    return await client.GetAsync(input.Url);
}

static Task ParseAsync(Input input) =>
    Task.FromResult(JsonSerializer.Deserialize<Order>(input.Text, JsonSerializerOptions.Web));

static Task ParseWithJsonNetAsync(Input input) =>
    Task.FromResult(Newtonsoft.Json.JsonConvert.DeserializeObject<Order>(input.Text));

async Task ExecuteAsync(string sql, params object?[] values)
{
    await using var command = database.CreateCommand(sql);
    foreach (var value in values)
        command.Parameters.AddWithValue(value ?? DBNull.Value);
    await command.ExecuteNonQueryAsync();
}

async Task SaveAsync(Input input)
{
    await using var shop = new Shop(new DbContextOptionsBuilder().UseNpgsql(database).Options);
    shop.Purchases.Add(new Purchase(input.Id, input.Name, input.Copies));
    await shop.SaveChangesAsync();
}

sealed record Trial(string Kind, string Id, Input Input);

sealed record Input(string Url, int Seconds, string Text, string Id, string? Name, int Copies);

[Newtonsoft.Json.JsonObject(ItemRequired = Newtonsoft.Json.Required.Always)]
sealed class Order
{
    public required string Name { get; init; }
    public required int Copies { get; init; }
}

[Table("purchase")]
sealed record Purchase(
    [property: Column("id")] string Id,
    [property: Column("name")] string? Name,
    [property: Column("copies")] int Copies);

sealed class Shop(DbContextOptions options) : DbContext(options)
{
    public DbSet<Purchase> Purchases => Set<Purchase>();
}

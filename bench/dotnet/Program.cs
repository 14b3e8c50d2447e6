// Overhead ROUNDS MESSAGES: for each comparison, prints "name|ours|theirs|ratio", as medians of
// messages per second over alternating rounds. NPGSQL names the database.
// With a third argument, "runner", it runs RunnerBenchmark instead, with "parking FILE", Parking,
// and with "count WORKLOAD", InstructionCount.
using System.Diagnostics;
using System.Globalization;
using IdemInbox;
using Microsoft.EntityFrameworkCore;
using Microsoft.EntityFrameworkCore.Infrastructure;
using Microsoft.Extensions.Logging.Abstractions;
using Npgsql;

const string Consumer = "inventory.reserve-stock", Insert = """INSERT INTO "Reservations" VALUES ($1)""";
var rounds = int.Parse(args[0], CultureInfo.InvariantCulture);
var messages = int.Parse(args[1], CultureInfo.InvariantCulture);
var connectionString = Environment.GetEnvironmentVariable("NPGSQL")!;
if (args is [_, _, "parking", var file])
{
    Console.WriteLine(await Parking.RunAsync(connectionString, file));
    return;
}
if (args is [_, _, "count", var workload])
{
    await InstructionCount.RunAsync(connectionString, workload, messages);
    return;
}
if (args is [_, _, "runner"])
{
    var benchmark = new RunnerBenchmark(connectionString, rounds, messages);
    await benchmark.MeasureCostsAsync();
    await benchmark.MeasureRatesAsync();
    await benchmark.MeasureWithoutResetAsync();
    return;
}
await using var database = NpgsqlDataSource.Create(connectionString);
var contexts = new PooledDbContextFactory<Store>(new DbContextOptionsBuilder<Store>().UseNpgsql(database).Options);
await WithContext((context, _) => context.Database.ExecuteSqlRawAsync(context.Database.GenerateCreateScript()))(default);

await CompareAsync("`ProcessAsync` / the same SQL through Npgsql",
    id => database.ProcessAsync(new(id, Consumer), connection => InsertAsync(connection, id)),
    id => WithNpgsqlAsync(id, "idem_claim($1, $2)", id, Consumer));

var body = new byte[200];
var consumer = new InboxConsumer(database, Consumer, (work, _) => InsertAsync(work.Connection, Guid.Parse(work.Message.Id)), NullLogger.Instance);
await CompareAsync("`InboxConsumer` / the same SQL through Npgsql",
    id => consumer.HandleAsync(new(id, body)),
    id => WithNpgsqlAsync(id, "idem_claim($1, $2, idem_fingerprint($3))", $"{id}", Consumer, body));

var withPackage = WithContext((context, id) => context.ProcessAsync(new(id, Consumer), async () => context.Add(new Reservation(id))));
await CompareAsync("EF Core / an inbox entity saved before the work", withPackage, WithContext(async (context, id) =>
{
    await using var transaction = await context.Database.BeginTransactionAsync();
    context.Add(new InboxMessage(id, Consumer, DateTime.UtcNow));
    await context.SaveChangesAsync();
    context.Add(new Reservation(id));
    await context.SaveChangesAsync();
    await transaction.CommitAsync();
}));
await CompareAsync("EF Core / an inbox entity looked up, then saved with the work", withPackage, WithContext(async (context, id) =>
{
    if (await context.Inbox.AnyAsync(message => message.Id == id && message.Consumer == Consumer))
        return;
    context.AddRange(new InboxMessage(id, Consumer, DateTime.UtcNow), new Reservation(id));
    await context.SaveChangesAsync();
}));

async Task WithNpgsqlAsync(Guid id, string call, params object[] values)
{
    await using var connection = await database.OpenConnectionAsync();
    await using var transaction = await connection.BeginTransactionAsync();
    await using var claim = new NpgsqlCommand($"SELECT {call}::text", connection);
    foreach (var value in values)
        claim.Parameters.AddWithValue(value);
    if (await claim.ExecuteScalarAsync() is "claimed")
        await InsertAsync(connection, id);
    await using var end = new NpgsqlBatch(connection) { BatchCommands = { new("SELECT 1 / idem_finish()"), new("COMMIT") } };
    await end.ExecuteNonQueryAsync();
}

static async Task InsertAsync(NpgsqlConnection connection, Guid id)
{
    await using var insert = new NpgsqlCommand(Insert, connection) { Parameters = { new() { Value = id } } };
    await insert.ExecuteNonQueryAsync();
}

Func<Guid, Task> WithContext(Func<Store, Guid, Task> handle) => async id =>
{
    await using var context = contexts.CreateDbContext();
    await handle(context, id);
};

async Task<double> RateAsync(Func<Guid, Task> handle)
{
    var clock = Stopwatch.StartNew();
    for (var i = 0; i < messages; i++)
        await handle(Guid.NewGuid());
    return messages / clock.Elapsed.TotalSeconds;
}

async Task CompareAsync(string name, Func<Guid, Task> ours, Func<Guid, Task> theirs)
{
    var (a, b, ratio) =
        await Rounds.AlternateAsync(rounds, () => RateAsync(ours), () => RateAsync(theirs));
    await using var delete = database.CreateCommand("""DELETE FROM "Reservations" """);
    if (await delete.ExecuteNonQueryAsync() != 4 * rounds * messages)
        throw new InvalidOperationException($"{name}: not every message was processed");
    Console.WriteLine(FormattableString.Invariant($"{name}|{a:F0}|{b:F0}|{ratio:F3}"));
}

sealed record Reservation(Guid Id);

[PrimaryKey(nameof(Id), nameof(Consumer))]
sealed record InboxMessage(Guid Id, string Consumer, DateTime ReceivedAt);

sealed class Store(DbContextOptions<Store> options) : DbContext(options)
{
    public DbSet<Reservation> Reservations => Set<Reservation>();
    public DbSet<InboxMessage> Inbox => Set<InboxMessage>();
}

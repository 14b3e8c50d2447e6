// EF Core: begin a transaction on the context that does the work, and save before `idem_complete()`;
// another context would take another connection
#:package Npgsql.EntityFrameworkCore.PostgreSQL@10.0.3
#:property PublishAot=false
using System.ComponentModel.DataAnnotations.Schema;
using Microsoft.EntityFrameworkCore;
using Npgsql;

var consumer = args[0];

async Task<string> Work(object messageId, Func<Inbox, Task> handler)
{
    await using var context = new Inbox();
    await using var transaction = await context.Database.BeginTransactionAsync();
    var outcome = await context.Database.SqlQueryRaw<string>(
        "SELECT idem_claim({0}, {1}) AS \"Value\"", messageId, consumer).SingleAsync();
    if (outcome == "claimed")
    {
        await handler(context);
        await context.Database.ExecuteSqlAsync($"SELECT idem_complete()");
    }
    await transaction.CommitAsync();
    return outcome;
}

Task Reserve(Inbox context, int orderId)
{
    context.Reservations.Add(new Reservation { Consumer = consumer, OrderId = orderId });
    return context.SaveChangesAsync();
}

async Task Fail(Inbox context)
{
    await Reserve(context, 2);
    throw new InvalidOperationException("the handler fails");
}

async Task Swallow(Inbox context)
{
    try
    {
        await context.Database.ExecuteSqlAsync($"SELECT 1 / 0");
    }
    catch (PostgresException) { }
}

async Task WorkBesideACopy(Inbox context)
{
    await Reserve(context, 2);
    await using var other = new Inbox();
    Console.WriteLine("a copy meanwhile: " + await other.Database.SqlQuery<string>(
        $"SELECT idem_claim('order-2', {consumer}, max_wait => '0') AS \"Value\"").SingleAsync());
}

async Task ClaimBatch()
{
    await using var context = new Inbox();
    await using var transaction = await context.Database.BeginTransactionAsync();
    string[] ids = ["order-2", "order-3"];
    var claims = await context.Database.SqlQuery<Claim>(
        $"SELECT * FROM idem_claim_many({ids}, {consumer})").ToListAsync();
    for (var i = 0; i < claims.Count; i++)
    {
        if (claims[i].Outcome != "claimed")
            continue;
        await transaction.CreateSavepointAsync("message");
        try
        {
            await Reserve(context, int.Parse(claims[i].MessageId[6..]));
        }
        catch (DbUpdateException)
        {
            // The claim precedes the savepoint, so it must be released too.
            await transaction.RollbackToSavepointAsync("message");
            context.ChangeTracker.Clear();
            await context.Database.ExecuteSqlAsync($"SELECT idem_release({claims[i].MessageId}, {consumer})");
            claims[i] = claims[i] with { Outcome = "released" };
        }
    }
    await context.Database.ExecuteSqlAsync($"SELECT idem_complete()");
    await transaction.CommitAsync();
    Console.WriteLine("batch: " + string.Join(' ', claims.Select(claim => claim.Outcome)));
}

var message = Guid.Parse("0192f0c1-7b1e-7cc2-9d5e-5d0f2b8f6c11");
Console.WriteLine("uuid: " + await Work(message, context => Reserve(context, 1)));
Console.WriteLine("the same as text: " + await Work(message.ToString(), Fail));
try
{
    await Work("order-2", Fail);
}
catch (InvalidOperationException error)
{
    Console.WriteLine("rolled back: " + error.Message);
}
try
{
    await Work("order-2", Swallow);
}
catch (PostgresException)
{
    Console.WriteLine("rolled back: the handler swallows an error");
}
Console.WriteLine("redelivered: " + await Work("order-2", WorkBesideACopy));
await ClaimBatch();
try
{
    await using var context = new Inbox();
    await context.Database.ExecuteSqlAsync($"SELECT idem_claim('order-4', {consumer})");
}
catch (PostgresException error)
{
    Console.WriteLine("without a transaction: " + error.SqlState);
}

record Claim(
    [property: Column("message_id")] string MessageId, [property: Column("outcome")] string Outcome);

[Table("reservation"), PrimaryKey(nameof(Consumer), nameof(OrderId))]
class Reservation
{
    [Column("consumer")] public required string Consumer { get; set; }
    [Column("order_id")] public int OrderId { get; set; }
    [Column("title")] public string Title { get; set; } = "Dune";
    [Column("copies")] public int Copies { get; set; } = 1;
}

class Inbox : DbContext
{
    public DbSet<Reservation> Reservations => Set<Reservation>();

    protected override void OnConfiguring(DbContextOptionsBuilder options) =>
        options.UseNpgsql(Environment.GetEnvironmentVariable("NPGSQL"));
}

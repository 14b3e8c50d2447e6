// Dapper: open the connection, begin a transaction, and ask that connection; a closed
// one Dapper opens for a single call, which is then a transaction of its own
#:package Dapper@2.1.89
#:package Npgsql@10.0.3
#:property PublishAot=false
using Dapper;
using Npgsql;

var consumer = args[0];
var server = Environment.GetEnvironmentVariable("NPGSQL");

async Task<string> Work(object messageId, Func<NpgsqlConnection, Task> handler)
{
    await using var database = new NpgsqlConnection(server);
    await database.OpenAsync();
    await using var transaction = await database.BeginTransactionAsync();
    var outcome = await database.ExecuteScalarAsync<string>(
        "SELECT idem_claim(@messageId, @consumer)", new { messageId, consumer });
    if (outcome == "claimed")
    {
        await handler(database);
        await database.ExecuteAsync("SELECT idem_complete()");
    }
    await transaction.CommitAsync();
    return outcome!;
}

Task Reserve(NpgsqlConnection database, int orderId) => database.ExecuteAsync(
    "INSERT INTO reservation VALUES (@consumer, @orderId, 'Dune', 1)", new { consumer, orderId });

async Task Fail(NpgsqlConnection database)
{
    await Reserve(database, 2);
    throw new InvalidOperationException("the handler fails");
}

async Task Swallow(NpgsqlConnection database)
{
    try
    {
        await database.ExecuteAsync("SELECT 1 / 0");
    }
    catch (PostgresException) { }
}

async Task WorkBesideACopy(NpgsqlConnection database)
{
    await Reserve(database, 2);
    await using var other = new NpgsqlConnection(server);
    Console.WriteLine("a copy meanwhile: " + await other.ExecuteScalarAsync<string>(
        "SELECT idem_claim('order-2', @consumer, max_wait => '0')", new { consumer }));
}

async Task ClaimBatch()
{
    await using var database = new NpgsqlConnection(server);
    await database.OpenAsync();
    await using var transaction = await database.BeginTransactionAsync();
    var claims = (await database.QueryAsync<(string Id, string Outcome)>(
        "SELECT * FROM idem_claim_many(@ids, @consumer)",
        new { ids = new[] { "order-2", "order-3" }, consumer })).ToList();
    for (var i = 0; i < claims.Count; i++)
    {
        if (claims[i].Outcome != "claimed")
            continue;
        await transaction.SaveAsync("message");
        try
        {
            await Reserve(database, int.Parse(claims[i].Id[6..]));
        }
        catch (PostgresException)
        {
            // The claim precedes the savepoint, so it must be released too.
            await transaction.RollbackAsync("message");
            await database.ExecuteAsync("SELECT idem_release(@Id, @consumer)", new { claims[i].Id, consumer });
            claims[i] = claims[i] with { Outcome = "released" };
        }
    }
    await database.ExecuteAsync("SELECT idem_complete()");
    await transaction.CommitAsync();
    Console.WriteLine("batch: " + string.Join(' ', claims.Select(claim => claim.Outcome)));
}

var message = Guid.Parse("0192f0c1-7b1e-7cc2-9d5e-5d0f2b8f6c11");
Console.WriteLine("uuid: " + await Work(message, database => Reserve(database, 1)));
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
    await using var database = new NpgsqlConnection(server);
    await database.ExecuteAsync("SELECT idem_claim('order-4', @consumer)", new { consumer });
}
catch (PostgresException error)
{
    Console.WriteLine("without a transaction: " + error.SqlState);
}

// handle MESSAGES CONNECTION_STRING: handles that many, and prints the milliseconds until the first was done.
#:project ../../clients/dotnet/IdemInbox
#:property PublishAot=false
using System.Diagnostics;
using System.Globalization;
using IdemInbox;
using Microsoft.Extensions.Logging.Abstractions;
using Npgsql;

var clock = Stopwatch.StartNew();
var runner = new InboxRunner(NpgsqlDataSource.Create(args[1]), "webhooks", async (work, cancellation) =>
{
    await using var insert = new NpgsqlCommand("INSERT INTO payment VALUES ($1)", work.Connection);
    insert.Parameters.AddWithValue(work.Message.Id!);
    await insert.ExecuteNonQueryAsync(cancellation);
}, NullLogger.Instance, new() { Polling = false });
for (var number = 0; number < int.Parse(args[0], CultureInfo.InvariantCulture); number++)
{
    await runner.HandleAsync(new(Guid.NewGuid().ToString(), "{}"u8.ToArray()));
    if (number == 0)
        Console.WriteLine(clock.ElapsedMilliseconds);
}

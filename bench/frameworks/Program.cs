// What bench/frameworks.sh plays: one handler, under one inbox after the other.
//
//     Frameworks publish FIRST LAST PER_SECOND    publishes messages
//     Frameworks SYSTEM HANDLERS                  consumes them until it is ended
//
// NPGSQL names the database, AMQP_URL the broker, QUEUE the queue.
using Frameworks;

if (args[0] == "publish")
{
    await Publisher.PublishAsync(int.Parse(args[1]), int.Parse(args[2]), int.Parse(args[3]));
    return;
}

var handlers = int.Parse(args[1]);
await (args[0] switch
{
    "npgsql" => ByHand.NothingAsync(handlers),
    "efcore" => ByHand.InboxTableAsync(handlers),
    "idem_npgsql" => WithIdemInbox.NpgsqlAsync(handlers),
    "idem_efcore" => WithIdemInbox.EfCoreAsync(handlers),
    "idem_runner" => WithRunner.EfCoreAsync(handlers),
    "cap" => WithCap.StoreAsync(handlers),
    "idem_wolverine" => WithWolverine.IdemInboxAsync(handlers),
    "wolverine_inline" => WithWolverine.InlineAsync(handlers),
    "wolverine_durable" => WithWolverine.DurableAsync(handlers),
    _ => throw new ArgumentException("no such system: " + args[0]),
});
Console.WriteLine("ready");
await Task.Delay(Timeout.Infinite);

// What bench/frameworks.sh plays: one handler, under one inbox after the other.
//
//     Frameworks publish FIRST LAST PER_SECOND    publishes messages
//     Frameworks fill COUNT                       creates the queue with one copy of each
//     Frameworks SYSTEM HANDLERS                  consumes them until it is ended
//
// NPGSQL names the database, AMQP_URL the broker, QUEUE the queue.
using Frameworks;

if (args[0] == "fill")
{
    await Publisher.FillAsync(int.Parse(args[1]));
    return;
}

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
    "idem_batch" => WithIdemInbox.AtOnceAsync(handlers),
    "idem_efcore" => WithIdemInbox.EfCoreAsync(handlers),
    "idem_runner" => WithRunner.EfCoreAsync(handlers),
    "cap" => WithCap.StoreAsync(handlers),
    "masstransit" => WithMassTransit.WithoutInboxAsync(handlers),
    "idem_masstransit" => WithMassTransit.IdemInboxAsync(handlers),
    "idem_wolverine" => WithWolverine.IdemInboxAsync(handlers),
    "wolverine" => WithWolverine.WithoutInboxAsync(handlers),
    "wolverine_inline" => WithWolverine.InlineAsync(handlers),
    "wolverine_durable" => WithWolverine.DurableAsync(handlers, partitioned: false),
    "wolverine_partitioned" => WithWolverine.DurableAsync(handlers, partitioned: true),
    "send_npgsql" => Sending.NpgsqlAsync(handlers),
    "send_masstransit" => WithMassTransit.SendingAsync(handlers),
    "send_wolverine_inline" => WithWolverine.SendingAsync(handlers, durableInbox: false),
    "send_wolverine_durable" => WithWolverine.SendingAsync(handlers, durableInbox: true),
    _ => throw new ArgumentException("no such system: " + args[0]),
});
Console.WriteLine("ready");
await Task.Delay(Timeout.Infinite);

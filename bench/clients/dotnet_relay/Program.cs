// Relay BROKER ROUNDS MESSAGES: .NET's part of ../../relay.sh.
using System.Diagnostics;
using System.Globalization;
using System.Runtime.InteropServices;
using Confluent.Kafka;
using IdemInbox;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Hosting;
using Npgsql;

// Otherwise Confluent's client would load the system's older librdkafka, which the mock needs.
NativeLibrary.SetDllImportResolver(typeof(Library).Assembly, (library, assembly, path) =>
    library == "librdkafka" && NativeLibrary.TryLoad("centos8-librdkafka", assembly, path, out var own) ? own : 0);

var broker = args[0];
var rounds = int.Parse(args[1], CultureInfo.InvariantCulture);
var messages = int.Parse(args[2], CultureInfo.InvariantCulture);
var (isImitated, isRabbitMQ) = (broker is "imitated" or "memory", broker.StartsWith("amqp:", StringComparison.Ordinal));
var settings = Environment.ExpandEnvironmentVariables("Host=%PGHOST%;Database=%PGDATABASE%;Command Timeout=0");
await using var database = NpgsqlDataSource.Create(settings);

if (broker == "memory")
{
    await WithRelayAsync(relay => ReachAsync(relay, messages));
    Console.WriteLine(Process.GetCurrentProcess().PeakWorkingSet64 / 1024);
    return;
}

var handWritten = isImitated ? new HandWrittenRelay(database, (_, _) => ImitateAsync())
    : isRabbitMQ ? await HandWrittenRelay.ToRabbitMQAsync(database, broker)
    : HandWrittenRelay.ToKafka(database, broker);
// The first two rounds warm up the JIT compiler.
for (var round = -2; round < rounds; round++)
{
    await ExecuteAsync($"CALL fill_plain({messages})");
    var theirs = await handWritten.DrainAsync();
    await ExecuteAsync($"CALL fill_outbox({messages})");
    var ours = await WithRelayAsync(RateAsync);
    if (round >= 0)
        Console.WriteLine($"round {theirs} {ours}");
}
Console.WriteLine($"latency {await WithRelayAsync(LatencyAsync)}");

static Task ImitateAsync() => Task.Delay(Random.Shared.Next(1, 6));

// Returns how many messages the broker has confirmed by then.
static async Task<long> ReachAsync(InboxRelay relay, int wanted)
{
    while (relay.OutboxMetrics.Publishing.Succeeded < wanted)
        await Task.Delay(2);
    return relay.OutboxMetrics.Publishing.Succeeded;
}

async Task ExecuteAsync(string sql)
{
    await using var command = database.CreateCommand(sql);
    await command.ExecuteNonQueryAsync();
}

async Task<T> WithRelayAsync<T>(Func<InboxRelay, Task<T>> measure)
{
    var builder = Host.CreateEmptyApplicationBuilder(null);
    var relay = builder.Services.AddSingleton(_ => NpgsqlDataSource.Create(settings))
        .AddIdemInboxRelay("web", (_, options) =>
        {
            options.Publisher = isImitated ? (_, _) => ImitateAsync() : null;
            if (int.TryParse(Environment.GetEnvironmentVariable("IN_FLIGHT"), out var inFlight))
                options.PublishConcurrency = inFlight;
        });
    if (isRabbitMQ)
        relay.ToRabbitMQ(broker);
    else if (!isImitated)
        relay.ToKafka(new ProducerConfig { BootstrapServers = broker });
    using var host = builder.Build();
    await host.StartAsync();
    var result = await measure(host.Services.GetRequiredKeyedService<InboxRelay>("web"));
    await host.StopAsync();
    return result;
}

async Task<double> RateAsync(InboxRelay relay)
{
    var before = await ReachAsync(relay, 100);
    var clock = Stopwatch.StartNew();
    return (await ReachAsync(relay, messages) - before) / clock.Elapsed.TotalSeconds;
}

async Task<double> LatencyAsync(InboxRelay relay)
{
    var seconds = new List<double>();
    for (var number = 1; number <= 21; number++)
    {
        await Task.Delay(Random.Shared.Next(200));
        await ExecuteAsync("SELECT idem_enqueue('web', 'orders', '', NULL, 'key')");
        var clock = Stopwatch.StartNew();
        await ReachAsync(relay, number);
        seconds.Add(clock.Elapsed.TotalSeconds);
    }
    return seconds.Order().ElementAt(seconds.Count / 2);
}

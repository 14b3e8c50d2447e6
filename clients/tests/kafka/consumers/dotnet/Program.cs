// The .NET package's consumer. ../../world.py describes it.
using System.Diagnostics;
using System.Net;
using System.Net.Sockets;
using System.Runtime.InteropServices;
using System.Text;
using IdemInbox;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Hosting;
using Npgsql;
using Fields = System.Collections.Generic.Dictionary<string, object?>;

// Otherwise Confluent's client would load the system's older librdkafka, which the mock needs.
NativeLibrary.SetDllImportResolver(typeof(Confluent.Kafka.Library).Assembly, (library, assembly, path) =>
    library == "librdkafka" && NativeLibrary.TryLoad("centos8-librdkafka", assembly, path, out var own) ? own : 0);

switch (args)
{
    case ["--version"]:
        Console.WriteLine(Confluent.Kafka.Library.Version);
        return 0;
    case ["--windows", .. var scripts]:
        Console.WriteLine(string.Join('\n', scripts.Select(WindowScripts.Run)));
        return 0;
    case ["--seek", var address, var topic]:
        WindowScripts.Seek(address, topic);
        return 0;
}

var settings = InboxHeaders.FromJson(args[0]).ToDictionary(each => each.Key, each => $"{each.Value}");
var name = args[^1];
try
{
    await (args[1] switch
    {
        "--relay" => BuildHost(services => services.AddIdemInboxRelay(name).ToKafka(settings)).RunAsync(),
        "--relay-without-token" => BuildHost(services => services.AddIdemInboxRelay(name)
            .ToKafka(settings, FailToRefresh)).RunAsync(),
        "--status" => LogStatusAsync(args[2]["--topics=".Length..].Split(',')),
        "--accept" => KafkaConsumer.RunAsync(settings, [name], HandleAsync, new() { RefuseOldRecords = false }),
        _ => KafkaConsumer.RunAsync(settings, [name], HandleAsync),
    });
    return 0;
}
catch (Exception error)
{
    Console.Error.WriteLine(error.Message);
    return 1;
}

IHost BuildHost(Action<IServiceCollection> register)
{
    var builder = Host.CreateApplicationBuilder();
    var server = Environment.GetEnvironmentVariable("PGHOST");
    register(builder.Services.AddSingleton(NpgsqlDataSource.Create($"Host={server};Database={name}")));
    return builder.Build();
}

static void FailToRefresh(Confluent.Kafka.IClient client, string configuration)
{
    Console.WriteLine("asked for a token");
    throw new HttpRequestException("no answer from the token service");
}

async Task LogStatusAsync(string[] topics)
{
    var host = BuildHost(services => services.AddIdemInboxRunner(name, HandleAsync).FromKafka(settings, topics));
    var runner = host.Services.GetRequiredKeyedService<InboxRunner>(name);
    var running = host.RunAsync();
    for (RunnerStatus? shown = null; !running.IsCompleted; await Task.Delay(100))
    {
        var status = runner.Status;
        if (status != shown)
            Console.WriteLine($"status: {status.State} {status.Detail}");
        shown = status;
    }
    await running;
}

async Task HandleAsync(InboxWork work, CancellationToken cancellation)
{
    await using var insert = new NpgsqlCommand("INSERT INTO effect VALUES ($1, $2)", work.Connection)
    {
        Parameters = { new() { Value = name }, new() { Value = work.Message.Id } },
    };
    await insert.ExecuteNonQueryAsync(cancellation);
    if (work.Message.Body.AsSpan().SequenceEqual("quiet for 10 ms"u8))
        await Task.Delay(10, cancellation);
    if (work.Message.Body.AsSpan().StartsWith("quiet"u8))
        return;
    switch (await AskAsync(work.Message))
    {
        case "fail":
            throw new KeyNotFoundException("no such tenant");
        case "crash":
            Process.GetCurrentProcess().Kill();
            break;
        case List<object?> messages:
            foreach (var outgoing in messages.Cast<Fields>())
                await SendAsync(work.Outbox, outgoing);
            break;
    }
}

static async Task<object?> AskAsync(ConsumedMessage message)
{
    var properties = message.Properties;
    var seen = InboxHeaders.ToJson(new Fields
    {
        ["process"] = Environment.ProcessId,
        ["id"] = message.Id,
        ["key"] = message.Key,
        ["body"] = message.Body,
        ["headers"] = message.Headers,
        ["record_key"] = properties.Key,
        ["repeated"] = properties.RepeatedHeaders,
        ["timestamp"] = properties.Timestamp?.ToUnixTimeMilliseconds(),
        ["topic"] = properties.Topic,
        ["partition"] = properties.Partition,
        ["offset"] = properties.Offset,
        ["type"] = properties.Type,
        ["content_type"] = properties.ContentType,
        ["correlation_id"] = properties.CorrelationId,
        ["reply_to"] = properties.ReplyTo,
    });
    using var control = new TcpClient(AddressFamily.InterNetwork);
    await control.ConnectAsync(IPEndPoint.Parse($"127.0.0.1:{Environment.GetEnvironmentVariable("CONTROL")}"));
    await control.GetStream().WriteAsync(Encoding.UTF8.GetBytes(seen + "\n"));
    using var answers = new StreamReader(control.GetStream());
    return InboxHeaders.FromJson($$"""{"answer": {{await answers.ReadLineAsync()}}}""")["answer"];
}

static Task SendAsync(ClaimOutbox outbox, Fields outgoing)
{
    object? Field(string name) => outgoing.GetValueOrDefault(name);

    var headers = InboxHeaders.ToJson(Field("headers") as Fields ?? []);
    var properties = new InboxProperties
    {
        Key = Field("key") as byte[],
        Timestamp = Field("timestamp") is long time ? DateTimeOffset.FromUnixTimeMilliseconds(time) : null,
        Type = Field("type") as string,
        ContentType = Field("content_type") as string,
        CorrelationId = Field("correlation_id") as string,
        ReplyTo = Field("reply_to") as string,
        RepeatedHeaders = (Field("repeated") as Fields)?.ToDictionary(
            each => each.Key, each => (IReadOnlyList<object?>)each.Value!),
    };
    return outbox.SendAsync($"{Field("to")}", Field("body") as byte[], headers, properties);
}

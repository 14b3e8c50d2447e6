// A user's application, with one mode per package.
using System.Runtime.InteropServices;
using System.Text.Json;
using Bookstore;
using Confluent.Kafka;
using IdemInbox;
using Microsoft.EntityFrameworkCore;
using Npgsql;
using RabbitMQ.Client;

if (args[0] == "kafka")
{
    await ConsumeMockClusterAsync();
    return;
}

var builder = WebApplication.CreateSlimBuilder();
var (mode, services) = (args[0], builder.Services);
var (postgres, broker) = (builder.Configuration["NPGSQL"]!, new Uri(builder.Configuration["AMQP_URL"]!));
if (mode == "rabbitmq")
{
    await RabbitConsumer.RunAsync(broker.OriginalString, "nuget-rabbitmq", (work, cancellation) =>
        InsertAsync(work.Connection, "nuget-rabbitmq",
            JsonSerializer.Deserialize<OrderPlaced>(work.Message.Body, JsonSerializerOptions.Web)!,
            cancellation));
    return;
}
if (mode == "masstransit")
    WithMassTransit.Add<ReserveStock>(services, postgres, broker);
else if (mode == "wolverine")
    WithWolverine.Add(services, postgres, broker);
else
    services.AddSingleton(NpgsqlDataSource.Create(postgres)).AddIdemInbox(options => options.Schema = "inbox")
        .AddDbContext<BookstoreContext>(options => options.UseNpgsql());
if (mode is "npgsql" or "efcore")
    services.AddHostedService(provider => new Consumer(new ConnectionFactory { Uri = broker }, $"nuget-{mode}",
        (claim, cancellation) => HandleAsync(provider, claim, cancellation), provider.GetRequiredService<ILogger<Consumer>>()));

var app = builder.Build();
app.MapPost("/orders", (OrderPlaced order, BookstoreContext context) => context.Reserve("nuget-http", order))
    .RequireIdempotencyKey(options => (options.Caller, options.UnsavedChanges) = (_ => "test", UnsavedChanges.Save));
await app.RunAsync($"http://127.0.0.1:{builder.Configuration["HTTP_PORT"]}");

// Prints the ids that it handles. The cluster runs inside the producer.
static async Task ConsumeMockClusterAsync()
{
    // As IdemInbox.Kafka's README advises for a machine that has librdkafka-dev.
    NativeLibrary.SetDllImportResolver(typeof(ConsumerConfig).Assembly, (name, assembly, path) =>
        name == "librdkafka" && NativeLibrary.TryLoad("centos8-librdkafka", assembly, path, out var own) ? own : 0);
    using var producer = new ProducerBuilder<string, string>([new("test.mock.num.brokers", "1")]).Build();
    foreach (var id in "aab")
        await producer.ProduceAsync("orders", new() { Key = "Dune", Headers = new() { { "message_id", [(byte)id] } } });
    using var admin = new DependentAdminClientBuilder(producer.Handle).Build();
    var cluster = admin.GetMetadata(TimeSpan.FromMinutes(3)).Brokers[0];

    var settings = new ConsumerConfig { BootstrapServers = $"{cluster.Host}:{cluster.Port}", GroupId = "nuget-kafka" };
    using var stop = new CancellationTokenSource();
    await KafkaConsumer.RunAsync(settings, ["orders"], (work, _) =>
    {
        Console.WriteLine(work.Message.Id);
        return work.Message.Id == "b" ? stop.CancelAsync() : Task.CompletedTask;
    }, cancellation: stop.Token);
}

static async Task InsertAsync(
    NpgsqlConnection connection, string consumer, OrderPlaced order, CancellationToken cancellation)
{
    await using var insert =
        new NpgsqlCommand("INSERT INTO reservation VALUES ($1, $2, 'Dune', 2)", connection);
    insert.Parameters.AddWithValue(consumer);
    insert.Parameters.AddWithValue(order.OrderId);
    await insert.ExecuteNonQueryAsync(cancellation);
}

async Task<Outcome> HandleAsync(IServiceProvider provider, Claim claim, CancellationToken cancellation)
{
    var order = JsonSerializer.Deserialize<OrderPlaced>(claim.Content!, JsonSerializerOptions.Web)!;
    if (mode == "npgsql")
        return await provider.GetRequiredService<IdemInboxClient>().ProcessAsync(
            claim, connection => InsertAsync(connection, claim.Consumer, order, cancellation),
            cancellation);
    await using var scope = provider.CreateAsyncScope();
    var context = scope.ServiceProvider.GetRequiredService<BookstoreContext>();
    return await context.ProcessAsync(claim, async () => context.Reserve(claim.Consumer, order), cancellation);
}

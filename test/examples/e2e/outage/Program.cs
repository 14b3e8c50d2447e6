// Outage QUEUE: the example's consumer with the handler that test_outage.py describes.
using System.Text.Json.Nodes;
using Bookstore;
using Npgsql;

static string Setting(string name) => Environment.GetEnvironmentVariable(name) ?? throw new InvalidOperationException($"{name} is not set");

var (queue, downstream) = (args[0], Setting("DOWNSTREAM_URL"));
await using var database = NpgsqlDataSource.Create(Setting("NPGSQL"));
using var http = new HttpClient(new SocketsHttpHandler { UseProxy = false });
await RetryingConsumer.RunAsync(database, new() { Uri = new(Setting("AMQP_URL")) }, queue, async (work, cancellation) =>
{
    // RabbitMQ.Client delivers a string header as bytes.
    if (work.Message.Headers.GetValueOrDefault("tenant") is not byte[] tenant || !tenant.SequenceEqual("shop"u8))
        throw new InvalidOperationException("unknown tenant");
    var order = JsonNode.Parse(work.Message.Body)!["data"]!;
    await using var insert = new NpgsqlCommand("INSERT INTO reservation VALUES ($1, $2, $3, $4)", work.Connection);
    foreach (var value in new object[] { queue, (int)order["order_id"]!, (string)order["title"]!, (int)order["copies"]! })
        insert.Parameters.AddWithValue(value);
    await insert.ExecuteNonQueryAsync(cancellation);
    using var response = await http.GetAsync($"{downstream}/{order["order_id"]}", cancellation);
    response.EnsureSuccessStatusCode();
}, options => (options.Pause, options.Interval) = (TimeSpan.FromMilliseconds(20), TimeSpan.FromMilliseconds(200)));

// The .NET package's consumer. ../../trial.py describes the handler.
using System.Diagnostics;
using System.Text.Json.Nodes;
using IdemInbox;
using Npgsql;

var queue = args[0];
using var http = new HttpClient();

var options = new RabbitConsumerOptions();
if (int.TryParse(Environment.GetEnvironmentVariable("TIME_LIMIT"), out var seconds))
    options.TimeLimit = options.Grace = TimeSpan.FromSeconds(seconds);
var url = Environment.GetEnvironmentVariable("AMQP_URL")!;
await RabbitConsumer.RunAsync(url, queue, HandleAsync, options);

async Task HandleAsync(InboxWork work, CancellationToken cancellation)
{
    await using var insert =
        new NpgsqlCommand("INSERT INTO effect VALUES ($1, $2)", work.Connection);
    insert.Parameters.AddWithValue(queue);
    insert.Parameters.AddWithValue(work.Message.Id);
    await insert.ExecuteNonQueryAsync(cancellation);
    await work.Outbox.SendTextAsync($"{queue}.out", work.Message.Id, cancellation: cancellation);
    var body = JsonNode.Parse(work.Message.Body)!;
    if ((string?)body["call"] is { } endpoint)
        await http.GetStringAsync(endpoint, cancellation);
    switch ((string?)body["then"])
    {
        case "fail":
            throw new KeyNotFoundException("no such tenant");
        case "crash":
            Process.GetCurrentProcess().Kill();
            break;
        case "hang":
            await Task.Delay(Timeout.Infinite, CancellationToken.None);
            break;
    }
}

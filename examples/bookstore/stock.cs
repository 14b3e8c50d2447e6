// Reserves the stock: AMQP_URL=amqp://... PGHOST=... dotnet run stock.cs
#:project ../../clients/dotnet/IdemInbox.RabbitMQ
#:property PublishAot=false
using IdemInbox;
using Npgsql;

// PostgreSQL parses the body. If that is not JSON, its error parks the message.
const string Order = """
    jsonb_to_record(convert_from($1, 'UTF8')::jsonb->'data') AS o (order_id int, title text)
    """;
const string Reserve = $"INSERT INTO stock_movement SELECT order_id, title, -1 FROM {Order}";
const string PutBack = $"""
    INSERT INTO stock_movement SELECT order_id, m.title, 1
    FROM {Order} JOIN stock_movement m USING (order_id) WHERE m.copies < 0
    """;

var url = Environment.GetEnvironmentVariable("AMQP_URL")!;
await RabbitConsumer.RunAsync(url, "stock", HandleAsync, new() { Exchange = "bookstore" });

static async Task HandleAsync(InboxWork work, CancellationToken cancellation)
{
    switch (work.Message.Properties.RoutingKey)
    {
        case "order.placed":
            await ExecuteAsync(Reserve);
            await work.Outbox.SendAsync("stock.reserved", work.Message.Body, null, cancellation);
            break;
        case "order.cancelled":
            // A relay keeps no order between requests, so a cancellation can overtake its order.
            if (await ExecuteAsync(PutBack) == 0)
                throw new RetryLaterException("the order has not been reserved yet");
            break;
        case var other:
            // This parks the message. Replay it once you have deployed a case for it.
            throw new InvalidMessageException($"unknown event '{other}'");
    }

    async Task<int> ExecuteAsync(string statement)
    {
        await using var command = new NpgsqlCommand(statement, work.Connection);
        command.Parameters.AddWithValue(work.Message.Body!);
        return await command.ExecuteNonQueryAsync(cancellation);
    }
}

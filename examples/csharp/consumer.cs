// A RabbitMQ consumer: AMQP_URL=amqp://... PGHOST=... dotnet run consumer.cs QUEUE
#:project ../../clients/dotnet/IdemInbox.RabbitMQ
#:property PublishAot=false
using IdemInbox;
using Npgsql;

var (url, queue) = (Environment.GetEnvironmentVariable("AMQP_URL")!, args[0]);
await RabbitConsumer.RunAsync(url, queue, async (work, cancellation) =>
{
    await using var insert = new NpgsqlCommand("""
        INSERT INTO reservation
        SELECT $1, (d->>'order_id')::int, d->>'title', (d->>'copies')::int
        FROM (SELECT convert_from($2, 'UTF8')::jsonb->'data') AS message (d)
        """, work.Connection);
    insert.Parameters.AddWithValue(queue);
    insert.Parameters.AddWithValue(work.Message.Body!);
    await insert.ExecuteNonQueryAsync(cancellation);
}, new() { Fingerprint = BodyComparison.Json });

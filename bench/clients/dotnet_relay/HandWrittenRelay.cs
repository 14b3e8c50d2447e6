using System.Diagnostics;
using System.Text;
using Confluent.Kafka;
using Npgsql;
using RabbitMQ.Client;

// Deletes 100 rows of a plain table, publishes them concurrently, and commits.
sealed class HandWrittenRelay(NpgsqlDataSource database, Func<string, byte[], Task> publish)
{
    const string Delete = """
        DELETE FROM plain_outbox WHERE id = ANY (ARRAY(
            SELECT id FROM plain_outbox ORDER BY id LIMIT 100 FOR UPDATE SKIP LOCKED))
        RETURNING destination, body
        """;

    public static async Task<HandWrittenRelay> ToRabbitMQAsync(NpgsqlDataSource database, string url)
    {
        var connection = await new ConnectionFactory { Uri = new(url) }.CreateConnectionAsync();
        var channel = await connection.CreateChannelAsync(
            new(publisherConfirmationsEnabled: true, publisherConfirmationTrackingEnabled: true));
        return new(database, (destination, body) => channel.BasicPublishAsync("", destination, mandatory: true,
            new BasicProperties { MessageId = $"{Guid.NewGuid()}", Persistent = true }, body).AsTask());
    }

    public static HandWrittenRelay ToKafka(NpgsqlDataSource database, string servers)
    {
        var settings = new ProducerConfig { BootstrapServers = servers, EnableIdempotence = true, LingerMs = 1 };
        var producer = new ProducerBuilder<Null, byte[]>(settings).Build();
        return new(database, (destination, body) => producer.ProduceAsync(destination, new()
        {
            Value = body,
            Headers = new() { { "message_id", Encoding.UTF8.GetBytes($"{Guid.NewGuid()}") } },
        }));
    }

    // Returns the messages per second, after the first batch.
    public async Task<double> DrainAsync()
    {
        await using var connection = await database.OpenConnectionAsync();
        var (clock, count) = (new Stopwatch(), 0);
        while (await RelayBatchAsync(connection) is > 0 and var size)
        {
            count += clock.IsRunning ? size : 0;
            clock.Start();
        }
        return count / clock.Elapsed.TotalSeconds;
    }

    async Task<int> RelayBatchAsync(NpgsqlConnection connection)
    {
        await using var transaction = await connection.BeginTransactionAsync();
        await using var delete = new NpgsqlCommand(Delete, connection);
        var publishes = new List<Task>();
        await using (var rows = await delete.ExecuteReaderAsync())
            while (await rows.ReadAsync())
                publishes.Add(publish(rows.GetString(0), (byte[])rows[1]));
        await Task.WhenAll(publishes);
        await transaction.CommitAsync();
        return publishes.Count;
    }
}

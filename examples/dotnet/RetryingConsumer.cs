// A RabbitMQ consumer on InboxConsumer's verdicts, for an inbox older than 1.4. Otherwise, start
// from ../csharp/consumer.cs, which never hands a failed message back to the broker.
// It throws when it loses the queue or the broker, for a supervisor to restart the process.
using IdemInbox;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Hosting;
using Npgsql;
using RabbitMQ.Client;
using RabbitMQ.Client.Events;

namespace Bookstore;

public static class RetryingConsumer
{
    public static async Task RunAsync(
        NpgsqlDataSource database, ConnectionFactory broker, string queue, InboxHandler handler, Action<InboxConsumerOptions>? tune = null)
    {
        await using var connection = await broker.CreateConnectionAsync();
        var builder = Host.CreateApplicationBuilder();
        // Also retries dead letters and sweeps unsent messages in the background.
        builder.Services.AddSingleton(database).AddIdemInboxConsumer(queue, handler, (_, options) =>
        {
            options.Publisher = (message, cancellation) => PublishAsync(connection, message, cancellation);
            tune?.Invoke(options);
        });
        using var host = builder.Build();
        var inbox = host.Services.GetRequiredKeyedService<InboxConsumer>(queue);
        var lifetime = host.Services.GetRequiredService<IHostApplicationLifetime>();

        await using var channel = await connection.CreateChannelAsync(new(false, false, consumerDispatchConcurrency: 20));
        await channel.BasicQosAsync(0, prefetchCount: 20, global: false);
        var consumer = new AsyncEventingBasicConsumer(channel);
        consumer.ReceivedAsync += async (_, delivery) =>
        {
            // The client replaces invalid bytes with U+FFFD, which would make different ids equal.
            var id = delivery.BasicProperties.MessageId is { } text && !text.Contains('\uFFFD') ? text : null;
            var result = await inbox.HandleAsync(new(id, delivery.Body.ToArray(), delivery.BasicProperties.Headers), lifetime.ApplicationStopping);
            await (result.Verdict == Verdict.Retry
                ? channel.BasicRejectAsync(delivery.DeliveryTag, requeue: true)
                : channel.BasicAckAsync(delivery.DeliveryTag, multiple: false));
        };
        var end = new TaskCompletionSource<Exception?>(TaskCreationOptions.RunContinuationsAsynchronously);
        consumer.UnregisteredAsync += (_, _) => Task.FromResult(end.TrySetResult(new IOException($"Lost the queue {queue}.")));
        channel.CallbackExceptionAsync += (_, failure) => Task.FromResult(end.TrySetResult(failure.Exception));
        lifetime.ApplicationStopping.Register(() => end.TrySetResult(null));
        await host.StartAsync();
        await channel.BasicConsumeAsync(queue, autoAck: false, consumer);
        var error = await end.Task;
        await host.StopAsync();
        if (error != null)
            throw new IOException("The consumer has stopped.", error);
    }

    // On a channel of its own, which the broker closes if it refuses the message. Returns after the confirmation.
    static async Task PublishAsync(IConnection connection, UnsentMessage message, CancellationToken cancellation)
    {
        await using var channel = await connection.CreateChannelAsync(
            new(publisherConfirmationsEnabled: true, publisherConfirmationTrackingEnabled: true), cancellation);
        var properties = new BasicProperties { MessageId = $"{message.Id}", Persistent = true, Headers = InboxHeaders.FromJson(message.Headers) };
        await channel.BasicPublishAsync("", message.Destination, mandatory: true, properties, message.Body, cancellation);
    }
}

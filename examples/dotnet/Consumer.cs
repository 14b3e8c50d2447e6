// A consumer of RabbitMQ, for any .NET host. Copy this file and add the IdemInbox package; see Program.cs.
//
// What is to come back later goes to the queue QUEUE.retry, which has to have a time to live and
// dead-letter to QUEUE. What can never be processed is rejected: give QUEUE a dead-letter exchange.
// RabbitMQ loses a dead letter that has nowhere to go, unless it comes from a quorum queue with
// x-dead-letter-strategy = at-least-once and x-overflow = reject-publish.
using System.Diagnostics;
using System.Text;
using System.Text.Unicode;
using Microsoft.Extensions.Hosting;
using Microsoft.Extensions.Logging;
using Npgsql;
using RabbitMQ.Client;
using RabbitMQ.Client.Events;

namespace IdemInbox;

/// <summary>
/// Claims, works and commits. The claim's content is the message's body, which has to be text. Throws
/// InvalidDataException if it can never be processed.
/// </summary>
public delegate Task<Outcome> Handler(Claim claim, CancellationToken cancellation);

/// <param name="queue">Serves as the consumer's name, too.</param>
/// <param name="atOnce">So many messages are worked on at the same time.</param>
/// <param name="maxFailures">
/// The retry budget: a message is dead-lettered when its handler has thrown this often. Database outages
/// do not count.
/// </param>
/// <param name="schema">Where the inbox is installed.</param>
public sealed class Consumer(
    IConnectionFactory broker, string queue, Handler handle, ILogger<Consumer> log, ushort atOnce = 10,
    int maxFailures = 5, string schema = "inbox") : BackgroundService
{
    // Travels with the message, so it survives restarts and counts failures before the claim too.
    private const string FailuresHeader = "idem-inbox-failures";

    // for OpenTelemetry: AddSource("IdemInbox", "RabbitMQ.Client.*"), which joins it to the sender's trace
    private static readonly ActivitySource Activities = new("IdemInbox");

    protected override async Task ExecuteAsync(CancellationToken stopping)
    {
        while (true)
        {
            try
            {
                await ConsumeAsync(stopping);
            }
            catch (Exception error) when (!stopping.IsCancellationRequested)
            {
                log.LogWarning(error, "{Queue}: connecting again", queue);
                await Task.Delay(TimeSpan.FromSeconds(1), stopping);
            }
        }
    }

    // Until the connection, the channel or the queue ends. What was not acknowledged by then is
    // delivered again, and a duplicate if it had been committed.
    private async Task ConsumeAsync(CancellationToken stopping)
    {
        await using var connection = await broker.CreateConnectionAsync(stopping);
        await using var channel = await connection.CreateChannelAsync(new(
            publisherConfirmationsEnabled: true, publisherConfirmationTrackingEnabled: true,
            consumerDispatchConcurrency: atOnce), stopping);
        await channel.BasicQosAsync(0, prefetchCount: atOnce, global: false, stopping);

        var end = new TaskCompletionSource(TaskCreationOptions.RunContinuationsAsynchronously);
        var consumer = new AsyncEventingBasicConsumer(channel);
        consumer.UnregisteredAsync += (_, _) =>
        {
            end.TrySetException(new IOException(consumer.ShutdownReason?.ToString() ?? "the queue is gone"));
            return Task.CompletedTask;
        };
        consumer.ReceivedAsync += async (_, delivery) =>
        {
            try
            {
                await ReceiveAsync(channel, delivery, stopping);
            }
            catch (Exception error)
            {
                end.TrySetException(error);     // the broker has got no answer
            }
        };
        await channel.BasicConsumeAsync(queue, autoAck: false, consumer, stopping);
        await end.Task.WaitAsync(stopping);
    }

    private async Task ReceiveAsync(
        IChannel channel, BasicDeliverEventArgs delivery, CancellationToken stopping)
    {
        // without an id it is refused, as an empty one is
        var claim = new Claim(
            delivery.BasicProperties.MessageId ?? "", queue, Encoding.UTF8.GetString(delivery.Body.Span))
        {
            Schema = schema,
        };
        using var activity = Activities.StartActivity($"process {queue}", ActivityKind.Consumer);
        activity?.SetTag("messaging.message.id", claim.MessageId);
        activity?.SetTag("idem_inbox.consumer", queue);

        Outcome? outcome = null;
        var dead = false;
        var failures = delivery.BasicProperties.Headers?.TryGetValue(FailuresHeader, out var header) == true
            && header is int count ? Math.Clamp(count, 0, maxFailures) : 0;
        try
        {
            // Decoding replaces invalid bytes with U+FFFD, which would make different ids equal.
            if ($"{claim.MessageId}".Contains('\uFFFD') || !Utf8.IsValid(delivery.Body.Span))
                throw new InvalidDataException("the message id or the body is not UTF-8");
            outcome = await handle(claim, stopping);    // the commit has succeeded
            dead = outcome == Outcome.Mismatch;
            activity?.SetTag("idem_inbox.outcome", $"{outcome}");
            log.Log(dead ? LogLevel.Error : LogLevel.Debug,
                "{Queue}: {Id} is {Outcome}", queue, claim.MessageId, outcome);
        }
        catch (Exception error) when (!stopping.IsCancellationRequested)
        {
            dead = IsWrong(error) || HasLostClaim(error) || (!IsOutage(error) && ++failures >= maxFailures);
            activity?.SetStatus(ActivityStatusCode.Error, error.Message);
            log.LogError(error, "{Queue}: {Id} failed", queue, claim.MessageId);
        }

        if (dead)
        {
            await channel.BasicRejectAsync(delivery.DeliveryTag, requeue: false, stopping);
            return;
        }
        if (outcome is not (Outcome.Claimed or Outcome.Duplicate))
            await channel.BasicPublishAsync("", $"{queue}.retry", mandatory: true,
                ForLater(delivery.BasicProperties, failures), delivery.Body, stopping);
        await channel.BasicAckAsync(delivery.DeliveryTag, multiple: false, stopping);
    }

    // The broker refuses the sender's user from another one, and drops a message that seems to go round
    // in queues by itself.
    private static BasicProperties ForLater(IReadOnlyBasicProperties properties, int failures) => new(properties)
    {
        UserId = null,
        Headers = new Dictionary<string, object?>(properties.Headers?.Where(header => header.Key != "x-death") ?? [])
        {
            [FailuresHeader] = failures,
        },
    };

    // Whether the message's data is wrong, so that it would fail each time. A JsonException may be about
    // another system's answer.
    private static bool IsWrong(Exception error) =>
        error.GetBaseException() is InvalidDataException or PostgresException { SqlState: ['2', '2' or '3', ..] };

    // Whether the handler has ended its transaction. What it wrote afterwards may have committed, and
    // every retry would write it again.
    private static bool HasLostClaim(Exception error) => error.Data.Contains("IdemInbox.TransactionEnded");

    // Whether the database or its inbox is unavailable. Every message would fail, and
    // dead-lettering would drain the queue.
    private static bool IsOutage(Exception? error) => error switch
    {
        null => false,
        PostgresException refused when refused.WasRaisedByClaim() => true,
        PostgresException { SqlState: var state } => state is "25006" or "55P03" or ['5', '7', 'P', ..]
            || state[..2] is "08" or "28" or "3D" or "40" or "53" or "58",
        NpgsqlException { IsTransient: true } => true,
        _ => IsOutage(error.InnerException),
    };
}

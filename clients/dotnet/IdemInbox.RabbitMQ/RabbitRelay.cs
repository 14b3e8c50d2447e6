using System.Runtime.CompilerServices;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Hosting;
using RabbitMQ.Client;

namespace IdemInbox;

/// <summary>Connects an <see cref="InboxRelay"/> to RabbitMQ.</summary>
public static class RabbitRelay
{
    /// <summary>Publishes the relay's messages while the host runs, with confirmations.</summary>
    /// <param name="relay">From AddIdemInboxRelay().</param>
    /// <param name="url">An amqp:// or amqps:// URL, which may set ?heartbeat=SECONDS.</param>
    /// <param name="exchange"><inheritdoc cref="RabbitConsumerOptions.Exchange"/></param>
    /// <param name="configure">Changes the connection's settings, such as those of TLS.</param>
    [OverloadResolutionPriority(1)]     // so that an argument of "default" is the exchange
    public static InboxRelayBuilder ToRabbitMQ(
        this InboxRelayBuilder relay, string url, string exchange = "",
        Action<ConnectionFactory>? configure = null) =>
        relay.ToRabbitMQ(url, mandatory: true, exchange, configure);

    /// <summary>The same with <see cref="RabbitConsumerOptions.Mandatory"/>.</summary>
    public static InboxRelayBuilder ToRabbitMQ(
        this InboxRelayBuilder relay, string url, bool mandatory, string exchange = "",
        Action<ConnectionFactory>? configure = null)
    {
        if (!RabbitConsumer.IsShortString(exchange))
            throw new ArgumentException("An exchange's name has up to 255 bytes.", nameof(exchange));
        var publisher = new RabbitPublisher(BrokerConnection.FromUrl(url, relay.Name, configure), exchange, mandatory);
        relay.Services.AddKeyedSingleton<UnsentMessagePublisher>(relay.Name, publisher.PublishAsync);
        relay.Services.AddSingleton<IHostedService>(provider =>
            new PublisherService(provider.GetRequiredKeyedService<InboxRelay>(relay.Name), publisher));
        return relay;
    }

    private sealed class PublisherService(InboxRelay relay, RabbitPublisher publisher) : IHostedService
    {
        public Task StartAsync(CancellationToken cancellationToken)
        {
            relay.ReportSourceWaiting(RabbitPublisher.Source);
            publisher.ConnectEarly();
            publisher.Watch(relay.ReportSourceReady, relay.ReportSourceError);
            return Task.CompletedTask;
        }

        public async Task StopAsync(CancellationToken cancellationToken)
        {
            await relay.StopAsync(cancellationToken);
            await publisher.DisposeAsync();
        }
    }
}

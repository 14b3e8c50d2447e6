using System.Runtime.CompilerServices;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Hosting;
using RabbitMQ.Client;

namespace IdemInbox;

/// <summary>Connects an <see cref="InboxRelay"/>, or a runner without a queue, to RabbitMQ.</summary>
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
        var publisher = AddPublisher(relay.Services, relay.Name, url, mandatory, exchange, configure);
        relay.Services.AddSingleton<IHostedService>(provider =>
        {
            var target = provider.GetRequiredKeyedService<InboxRelay>(relay.Name);
            target.RequirePolling("ToRabbitMQ()");
            return new PublisherService(
                publisher, target.ReportSourceWaiting, target.ReportSourceReady, target.ReportSourceError, target.StopAsync);
        });
        return relay;
    }

    /// <summary>
    /// Publishes what the handler of a runner without a queue sends, such as that of a webhook. It does
    /// so while the host runs, with confirmations.
    /// </summary>
    /// <param name="runner">From AddIdemInboxRunner().</param>
    /// <param name="url">An amqp:// or amqps:// URL, which may set ?heartbeat=SECONDS.</param>
    /// <param name="exchange"><inheritdoc cref="RabbitConsumerOptions.Exchange"/></param>
    /// <param name="configure">Changes the connection's settings, such as those of TLS.</param>
    [OverloadResolutionPriority(1)]
    public static InboxRunnerBuilder ToRabbitMQ(
        this InboxRunnerBuilder runner, string url, string exchange = "",
        Action<ConnectionFactory>? configure = null) =>
        runner.ToRabbitMQ(url, mandatory: true, exchange, configure);

    /// <summary>The same with <see cref="RabbitConsumerOptions.Mandatory"/>.</summary>
    public static InboxRunnerBuilder ToRabbitMQ(
        this InboxRunnerBuilder runner, string url, bool mandatory, string exchange = "",
        Action<ConnectionFactory>? configure = null)
    {
        var publisher = AddPublisher(runner.Services, runner.Name, url, mandatory, exchange, configure);
        runner.Services.AddSingleton<IHostedService>(provider =>
        {
            var target = provider.GetRequiredKeyedService<InboxRunner>(runner.Name);
            target.RequirePolling("ToRabbitMQ()");
            return new PublisherService(
                publisher, target.ReportSourceWaiting, target.ReportSourceReady, target.ReportSourceError, target.StopAsync);
        });
        return runner;
    }

    private static RabbitPublisher AddPublisher(
        IServiceCollection services, string name, string url, bool mandatory, string exchange,
        Action<ConnectionFactory>? configure)
    {
        if (!RabbitConsumer.IsShortString(exchange))
            throw new ArgumentException("An exchange's name has up to 255 bytes.", nameof(exchange));
        var publisher = new RabbitPublisher(BrokerConnection.FromUrl(url, name, configure), exchange, mandatory);
        services.AddKeyedSingleton<UnsentMessagePublisher>(name, publisher.PublishAsync);
        return publisher;
    }

    // The functions are a runner's or a relay's, which have no type in common.
    private sealed class PublisherService(
        RabbitPublisher publisher, Action<string> reportWaiting, Action<string> reportReady,
        Action<Exception, string> reportError, Func<CancellationToken, Task> stop) : IHostedService
    {
        public Task StartAsync(CancellationToken cancellationToken)
        {
            reportWaiting(RabbitPublisher.Source);
            publisher.ConnectEarly();
            publisher.Watch(reportReady, reportError);
            return Task.CompletedTask;
        }

        public async Task StopAsync(CancellationToken cancellationToken)
        {
            await stop(cancellationToken);
            await publisher.DisposeAsync();
        }
    }
}

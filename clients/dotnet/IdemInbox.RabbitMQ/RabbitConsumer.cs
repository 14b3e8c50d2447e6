using System.Runtime.CompilerServices;
using System.Text;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Hosting;
using Microsoft.Extensions.Logging;
using Npgsql;
using RabbitMQ.Client;

namespace IdemInbox;

/// <summary>The settings of <see cref="RabbitConsumer.RunAsync"/>.</summary>
public sealed record RabbitConsumerOptions : InboxRunnerOptions
{
    /// <summary>
    /// Null connects as psql would, by PGHOST, PGDATABASE and so on. Those connections are not
    /// reset between messages, so use SET LOCAL rather than SET.
    /// </summary>
    public NpgsqlDataSource? Database { get; set; }

    /// <summary>The consumer's name in the inbox. Null uses the queue's.</summary>
    public string? Consumer { get; set; }

    /// <summary>
    /// Where outgoing messages are published, with their destination as the routing key. The
    /// default exchange delivers them to the queue of that name.
    /// </summary>
    public string Exchange { get; set; } = "";

    /// <summary>
    /// Whether an outgoing message that no queue takes is tried again, which is the default. If false,
    /// it is dropped, and counted in <see cref="OutboxMetrics.Dropped"/>.
    /// </summary>
    public bool Mandatory { get; set; } = true;

    /// <summary>Changes the settings of the broker's connection, such as those of TLS.</summary>
    public Action<ConnectionFactory>? ConfigureBroker { get; set; }

    /// <summary>
    /// For a stream: how far back each subscription begins. A stream does not flag redeliveries, so
    /// each new message is stored before its handler runs, and a backlog moves into the database.
    /// </summary>
    public TimeSpan? Reread { get; set; }
}

/// <summary>Feeds an <see cref="InboxRunner"/> from a RabbitMQ queue, which must exist.</summary>
public static class RabbitConsumer
{
    /// <summary>
    /// Consumes until SIGTERM, SIGINT or cancellation, then lets handlers finish and returns. It
    /// outlasts outages of the broker and the database, and logs to standard error.
    /// </summary>
    /// <exception cref="InvalidOperationException">There is no inbox, or it is too old.</exception>
    public static async Task RunAsync(
        string url, string queue, InboxHandler handler, RabbitConsumerOptions? options = null,
        CancellationToken cancellation = default)
    {
        options ??= new();
        await StandaloneHost.RunAsync(
            options.Database, options.Consumer ?? queue, handler, options,
            runner => runner.Subscribe(
                url, new(queue, options.Reread), options.Exchange, options.Mandatory, options.ConfigureBroker),
            cancellation);
    }

    /// <summary>
    /// Consumes the queue while the host runs. Unless the runner has a Publisher, what its handler
    /// sends is published to this broker, with confirmations.
    /// </summary>
    /// <param name="runner">From AddIdemInboxRunner().</param>
    /// <param name="url">An amqp:// or amqps:// URL, which may set ?heartbeat=SECONDS.</param>
    /// <param name="queue">The queue's name.</param>
    /// <param name="exchange"><inheritdoc cref="RabbitConsumerOptions.Exchange"/></param>
    /// <param name="configure">Changes the connection's settings, such as those of TLS.</param>
    [OverloadResolutionPriority(1)]     // so that an argument of "default" is the exchange
    public static InboxRunnerBuilder FromRabbitMQ(
        this InboxRunnerBuilder runner, string url, string queue, string exchange = "",
        Action<ConnectionFactory>? configure = null) =>
        runner.Subscribe(url, new(queue, Reread: null), exchange, mandatory: true, configure);

    /// <summary>The same with <see cref="RabbitConsumerOptions.Mandatory"/>.</summary>
    public static InboxRunnerBuilder FromRabbitMQ(
        this InboxRunnerBuilder runner, string url, string queue, bool mandatory, string exchange = "",
        Action<ConnectionFactory>? configure = null) =>
        runner.Subscribe(url, new(queue, Reread: null), exchange, mandatory, configure);

    /// <summary>
    /// As FromRabbitMQ(), for a stream. Each subscription begins as far back as
    /// <paramref name="reread"/>, which must be shorter than the inbox's retention.
    /// </summary>
    [OverloadResolutionPriority(1)]
    public static InboxRunnerBuilder FromRabbitMQStream(
        this InboxRunnerBuilder runner, string url, string queue, TimeSpan reread,
        string exchange = "", Action<ConnectionFactory>? configure = null) =>
        runner.Subscribe(url, new(queue, reread), exchange, mandatory: true, configure);

    /// <summary>The same with <see cref="RabbitConsumerOptions.Mandatory"/>.</summary>
    public static InboxRunnerBuilder FromRabbitMQStream(
        this InboxRunnerBuilder runner, string url, string queue, TimeSpan reread, bool mandatory,
        string exchange = "", Action<ConnectionFactory>? configure = null) =>
        runner.Subscribe(url, new(queue, reread), exchange, mandatory, configure);

    private static InboxRunnerBuilder Subscribe(
        this InboxRunnerBuilder runner, string url, RabbitQueue queue, string exchange, bool mandatory,
        Action<ConnectionFactory>? configure)
    {
        var broker = BrokerConnection.FromUrl(url, runner.Name, configure);
        if (string.IsNullOrEmpty(queue.Name) || !IsShortString(queue.Name)
            || !IsShortString(exchange))
            throw new ArgumentException(
                "A queue's name has 1 to 255 bytes, an exchange's up to 255.");
        if (queue.Reread is { TotalSeconds: <= 0 or >= 1e9 })
            throw new ArgumentException("Reread must be positive, and below 1e9 seconds.");

        var publisher = new RabbitPublisher(broker, exchange, mandatory);
        runner.Services.AddKeyedSingleton<UnsentMessagePublisher>(
            runner.Name, publisher.PublishAsync);
        runner.Services.AddSingleton<IHostedService>(provider =>
        {
            var target = provider.GetRequiredKeyedService<InboxRunner>(runner.Name);
            target.RequirePolling("A RabbitMQ consumer");
            return new RabbitService(
                target, broker, queue, publisher, provider.GetRequiredService<IHostApplicationLifetime>(),
                provider.GetRequiredService<ILogger<InboxRunner>>());
        });
        return runner;
    }

    internal static bool IsShortString(string text) => Encoding.UTF8.GetByteCount(text) <= 255;
}

using RabbitMQ.Client;

// A queue of its own for a test, on the broker that AMQP_URL names. What is to be delivered later
// comes back at once, or stays in the queue for that.
public sealed class TestQueue : IAsyncDisposable
{
    public static string Url => TestServer.Variable("AMQP_URL") ?? throw Xunit.Sdk.SkipException.ForSkip(
        "It needs RabbitMQ in AMQP_URL, such as that of 'make try RABBITMQ=yes'.");

    public static ConnectionFactory Broker => new() { Uri = new(Url) };

    // in "make check", another user than the sender, who is named in the messages
    public static ConnectionFactory BrokerOfConsumers => new()
    {
        Uri = new(TestServer.Variable("AMQP_CONSUMER_URL") ?? Url),
    };

    readonly IConnection connection;
    readonly IChannel channel;

    public string Name { get; } = $"test-{Guid.NewGuid()}";

    TestQueue(IConnection connection, IChannel channel) =>
        (this.connection, this.channel) = (connection, channel);

    public static async Task<TestQueue> CreateAsync(bool comesBack = true)
    {
        var connection = await Broker.CreateConnectionAsync();
        var queue = new TestQueue(connection, await connection.CreateChannelAsync());
        await queue.DeclareAsync();
        await queue.DeclareAsync(".dead", null);
        await queue.DeclareAsync(".retry", comesBack ? queue.Name : null);
        return queue;
    }

    public Task DeclareAsync() => DeclareAsync("", Name + ".dead");

    Task DeclareAsync(string suffix, string? next)
    {
        var arguments = new Dictionary<string, object?>();
        if (next != null)
            arguments = new() { ["x-dead-letter-exchange"] = "", ["x-dead-letter-routing-key"] = next };
        if (suffix == ".retry" && next != null)
            arguments["x-message-ttl"] = 1;
        return channel.QueueDeclareAsync(
            Name + suffix, exclusive: false, autoDelete: false, arguments: arguments);
    }

    public async Task BecomeStreamAsync()
    {
        await DeleteAsync();
        await channel.QueueDeclareAsync(Name, durable: true, exclusive: false, autoDelete: false,
            new Dictionary<string, object?> { ["x-queue-type"] = "stream" });
    }

    public Task DeleteAsync(string suffix = "") => channel.QueueDeleteAsync(Name + suffix);

    public async Task PublishAsync(string? id, string body = "", Dictionary<string, object?>? headers = null) =>
        await channel.BasicPublishAsync("", Name, mandatory: true,
            new BasicProperties { MessageId = id, UserId = Broker.UserName, Headers = headers },
            System.Text.Encoding.UTF8.GetBytes(body));

    public Task TakeDeadAsync() => Wait.UntilAsync(async () => await channel.BasicGetAsync(Name + ".dead", autoAck: true) != null);

    // How many messages wait: to be delivered, to be delivered later, and dead.
    public async Task<(uint, uint, uint)> CountAsync() =>
        (await channel.MessageCountAsync(Name), await channel.MessageCountAsync(Name + ".retry"),
            await channel.MessageCountAsync(Name + ".dead"));

    public async ValueTask DisposeAsync()
    {
        foreach (var suffix in new[] { "", ".retry", ".dead" })
            await DeleteAsync(suffix);
        await connection.DisposeAsync();
    }
}

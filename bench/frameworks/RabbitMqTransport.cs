// Of a transport for CAP over RabbitMQ what a consumer needs: the package is not to be had
// everywhere.
using DotNetCore.CAP;
using DotNetCore.CAP.Messages;
using DotNetCore.CAP.Transport;
using Microsoft.Extensions.DependencyInjection;
using RabbitMQ.Client;
using RabbitMQ.Client.Events;
using Headers = DotNetCore.CAP.Messages.Headers;

class RabbitMqTransport(Uri broker, string queue, string topic)
    : ICapOptionsExtension, IConsumerClientFactory, ITransport
{
    public BrokerAddress BrokerAddress => new("RabbitMQ", broker.Authority);

    public void AddServices(IServiceCollection services) => services
        .AddSingleton(new CapMessageQueueMakerService("RabbitMQ"))
        .AddSingleton<IConsumerClientFactory>(this)
        .AddSingleton<ITransport>(this);

    public async Task<IConsumerClient> CreateAsync(string group, byte concurrent) =>
        new RabbitMqClient(queue, topic, group, await new ConnectionFactory { Uri = broker }.CreateConnectionAsync());

    public Task<OperateResult> SendAsync(TransportMessage message) => throw new NotSupportedException();
}

class RabbitMqClient(string queue, string topic, string group, IConnection connection) : IConsumerClient
{
    IChannel? channel;

    public BrokerAddress BrokerAddress => new("RabbitMQ", connection.Endpoint.ToString());
    public Func<TransportMessage, object?, Task>? OnMessageCallback { get; set; }
    public Action<LogMessageEventArgs>? OnLogCallback { get; set; }

    public Task SubscribeAsync(IEnumerable<string> topics) => Task.CompletedTask;

    public async Task ListeningAsync(TimeSpan timeout, CancellationToken cancellation)
    {
        channel = await connection.CreateChannelAsync(cancellationToken: cancellation);
        var consumer = new AsyncEventingBasicConsumer(channel);
        consumer.ReceivedAsync += (_, message) => OnMessageCallback!(
            new TransportMessage(
                new Dictionary<string, string?>
                {
                    [Headers.MessageId] = message.BasicProperties.MessageId,
                    [Headers.MessageName] = topic,
                    [Headers.Group] = group,
                },
                message.Body.ToArray()),
            message.DeliveryTag);
        await channel.BasicQosAsync(0, 20, false, cancellation);
        await channel.BasicConsumeAsync(queue, false, consumer, cancellation);
        await Task.Delay(Timeout.Infinite, cancellation);
    }

    public Task CommitAsync(object? tag) => channel!.BasicAckAsync((ulong)tag!, false).AsTask();

    public Task RejectAsync(object? tag) => channel!.BasicRejectAsync((ulong)tag!, true).AsTask();

    public ValueTask DisposeAsync() => connection.DisposeAsync();
}

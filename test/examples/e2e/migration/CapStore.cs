// CAP with its store in PostgreSQL.
using DotNetCore.CAP;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Hosting;

static class CapStore
{
    public const string Topic = "order.placed";
    public const string Group = "cap";
    public const string Queue = Group + ".v1";      // as CAP names it

    public static Task RunAsync() =>
        Host.CreateDefaultBuilder().ConfigureServices(services => services
            .AddTransient<OrderSubscriber>()
            .AddCap(options =>
            {
                options.UsePostgreSql(Servers.Database);
                options.RegisterExtension(new RabbitMqTransport(Servers.Broker, Queue, Topic));
                options.EnableSubscriberParallelExecute = true;
                options.SubscriberParallelExecuteThreadCount = 2;
                options.SubscriberParallelExecuteBufferFactor = 10;
                options.JsonSerializerOptions.PropertyNameCaseInsensitive = true;
            })).RunConsoleAsync();
}

class OrderSubscriber : ICapSubscribe
{
    [CapSubscribe(CapStore.Topic, Group = CapStore.Group)]
    public Task Process(Event message) => message.Data.ReserveAsync(CapStore.Queue);
}

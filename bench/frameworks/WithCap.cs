// CAP stores what it receives, acknowledges it, and calls the subscriber then. It does not
// deduplicate: its documentation leaves that to the subscriber.
using DotNetCore.CAP;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Hosting;
using Microsoft.Extensions.Logging;
using Npgsql;
using RabbitMQ.Client;

namespace Frameworks;

public class ReserveSubscriber(NpgsqlDataSource database) : ICapSubscribe
{
    public const string Topic = "reserve";

    [CapSubscribe(Topic)]
    public async Task Reserve(Reserve message)
    {
        await using var connection = await database.OpenConnectionAsync();
        await connection.ReserveAsync(message);
    }
}

public static class WithCap
{
    public static async Task StoreAsync(int handlers)
    {
        await using (var connection = await new ConnectionFactory { Uri = Stock.Broker }.CreateConnectionAsync())
        await using (var channel = await connection.CreateChannelAsync())
            await Consumer.DeclareAsync(channel);

        var host = Host.CreateApplicationBuilder();
        host.Logging.SetMinimumLevel(LogLevel.Critical);
        host.Services.AddSingleton(NpgsqlDataSource.Create(Stock.Database));
        host.Services.AddTransient<ReserveSubscriber>();
        host.Services.AddCap(options =>
        {
            options.UsePostgreSql(Stock.Database);
            options.RegisterExtension(new RabbitMqTransport(Stock.Broker, Stock.Queue, ReserveSubscriber.Topic));
            options.EnableSubscriberParallelExecute = handlers > 1;
            options.SubscriberParallelExecuteThreadCount = handlers;
            // what a killed process has left is done by the next one after 30 seconds, not four minutes
            options.FallbackWindowLookbackSeconds = 30;
            options.FailedRetryInterval = 10;
        });
        await host.Build().StartAsync();
    }
}

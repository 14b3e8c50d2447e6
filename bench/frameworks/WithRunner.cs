// idem_inbox's runner, with the same handler and scoped DbContext as Wolverine's durable inbox.
using System.Text.Json;
using IdemInbox;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Hosting;
using Microsoft.Extensions.Logging;
using RabbitMQ.Client;

namespace Frameworks;

public static class WithRunner
{
    public static async Task EfCoreAsync(int handlers)
    {
        await using (var connection = await new ConnectionFactory { Uri = Stock.Broker }.CreateConnectionAsync())
            await Consumer.DeclareAsync(await connection.CreateChannelAsync());

        var host = Host.CreateApplicationBuilder();
        host.Logging.SetMinimumLevel(LogLevel.Critical);
        host.Services
            .AddStockContext()
            .AddIdemInboxRunner<StockContext>(Stock.Queue,
                (context, work, _) =>
                    context.ReserveAsync(JsonSerializer.Deserialize<Reserve>(work.Message.Body)!),
                (_, options) => options.Slots = handlers)
            .FromRabbitMQ(Stock.Broker.OriginalString, Stock.Queue);
        await host.Build().StartAsync();
    }
}

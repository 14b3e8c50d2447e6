// MassTransit without its inbox, whose package for Entity Framework is not to be had here; and with
// the filter of IdemInbox.MassTransit.
using IdemInbox;
using MassTransit;
using Microsoft.EntityFrameworkCore;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Hosting;
using Microsoft.Extensions.Logging;

namespace Frameworks;

public class ReserveConsumer(StockContext context) : IConsumer<Reserve>
{
    public Task Consume(ConsumeContext<Reserve> message) => context.ReserveAsync(message.Message);
}

public static class WithMassTransit
{
    public static Task WithoutInboxAsync(int handlers) => StartAsync<ReserveConsumer>(handlers, (_, _) => { });

    public static Task IdemInboxAsync(int handlers) =>
        StartAsync<ReserveConsumer>(handlers, (endpoint, context) => endpoint.UseConsumeFilter(typeof(IdemInboxFilter<>), context));

    public static Task SendingAsync(int handlers) =>
        StartAsync<SendingConsumer>(handlers, (endpoint, context) => endpoint.UseIdemInboxAndOutbox<StockContext>(context));

    private static async Task StartAsync<TConsumer>(
        int handlers, Action<IReceiveEndpointConfigurator, IRegistrationContext> configure) where TConsumer : class, IConsumer
    {
        var host = Host.CreateApplicationBuilder();
        host.Logging.SetMinimumLevel(LogLevel.Critical);
        host.Services.AddStockContext();
        host.Services.AddScoped<DbContext>(scope => scope.GetRequiredService<StockContext>());
        host.Services.AddMassTransit(bus =>
        {
            bus.AddConsumer<TConsumer>();
            bus.UsingRabbitMq((context, rabbit) =>
            {
                rabbit.Host(Stock.Broker);
                rabbit.ReceiveEndpoint(Stock.Queue, endpoint =>
                {
                    endpoint.ConfigureConsumeTopology = false;
                    endpoint.UseRawJsonDeserializer(RawSerializerOptions.AnyMessageType, isDefault: true);
                    endpoint.PrefetchCount = 100;
                    endpoint.ConcurrentMessageLimit = handlers;
                    endpoint.UseMessageRetry(retry => retry.Intervals(100, 1000, 5000));
                    configure(endpoint, context);
                    endpoint.ConfigureConsumer<TConsumer>(context);
                });
            });
        });
        await host.Build().StartAsync();
    }
}

using IdemInbox;
using MassTransit;
using Microsoft.EntityFrameworkCore;
using Microsoft.Extensions.DependencyInjection;

namespace Bookstore;

public class ReserveStock(BookstoreContext database) : IConsumer<OrderPlaced>
{
    public Task Consume(ConsumeContext<OrderPlaced> context)
    {
        database.Reserve("ReserveStock", context.Message);
        return context.Publish(new StockReserved(context.Message));
    }
}

// The second service. Its inbox drops the copies that the first one's retries publish.
public class ConfirmOrder(BookstoreContext database) : IConsumer<StockReserved>
{
    public Task Consume(ConsumeContext<StockReserved> context)
    {
        database.Reserve("ConfirmOrder", context.Message.Order);
        return context.Publish(new OrderConfirmed(context.Message.Order.OrderId));
    }
}

public static class WithMassTransit
{
    public static void Add<TConsumer>(IServiceCollection services, string postgres, Uri broker) where TConsumer : class, IConsumer
    {
        services.AddIdemInbox(options => options.Schema = "inbox");
        services.AddDbContext<BookstoreContext>(options => options.UseNpgsql(postgres));
        services.AddMassTransit(bus =>
        {
            bus.AddConsumer<TConsumer>();
            bus.UsingRabbitMq((context, rabbit) =>
            {
                rabbit.Host(broker);
                rabbit.UseMessageRetry(retry =>
                {
                    retry.Intervals(100, 1000, 5000);
                    retry.Ignore<InvalidDataException>();
                });
                rabbit.UseIdemInbox<BookstoreContext>(context);
                rabbit.ConfigureEndpoints(context);
            });
        });
    }
}

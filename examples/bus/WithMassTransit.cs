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
        return Task.CompletedTask;
    }
}

public static class WithMassTransit
{
    public static void Add(IServiceCollection services, string postgres, Uri broker)
    {
        services.AddDbContext<BookstoreContext>(options => options.UseNpgsql(postgres));
        services.AddMassTransit(bus =>
        {
            bus.AddConsumer<ReserveStock>();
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

using IdemInbox;
using JasperFx.Core;
using Microsoft.EntityFrameworkCore;
using Microsoft.Extensions.DependencyInjection;
using Wolverine;
using Wolverine.ErrorHandling;
using Wolverine.RabbitMQ;

namespace Bookstore;

public static class OrderPlacedHandler
{
    public static void Handle(OrderPlaced order, BookstoreContext database) =>
        database.Reserve("reserve-stock", order);
}

public static class WithWolverine
{
    public static void Add(IServiceCollection services, string postgres, Uri broker)
    {
        services.AddIdemInbox(options => options.Schema = "inbox");
        services.AddDbContext<BookstoreContext>(options => options.UseNpgsql(postgres));
        services.AddWolverine(options =>
        {
            options.UseRabbitMq(broker).AutoProvision();
            options.ListenToRabbitQueue("reserve-stock");
            options.UseIdemInbox<BookstoreContext>();
            options.OnAnyException().RetryWithCooldown(100.Milliseconds(), 1.Seconds(), 5.Seconds());
        });
    }
}

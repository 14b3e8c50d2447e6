// idem_inbox, by the packages of clients/dotnet.
using IdemInbox;
using Microsoft.Extensions.DependencyInjection;
using Npgsql;

namespace Frameworks;

public static class WithIdemInbox
{
    private const string Name = "inventory.reserve-stock";

    public static Task NpgsqlAsync(int handlers)
    {
        var database = NpgsqlDataSource.Create(Stock.Database);
        return Consumer.ConsumeAsync(handlers, async (id, message) =>
            Expect(await database.ProcessAsync(new(id, Name), connection => connection.ReserveAsync(message))));
    }

    public static Task EfCoreAsync(int handlers)
    {
        var services = new ServiceCollection().AddStockContext().BuildServiceProvider();
        return Consumer.ConsumeAsync(handlers, async (id, message) =>
        {
            await using var scope = services.CreateAsyncScope();
            var context = scope.ServiceProvider.GetRequiredService<StockContext>();
            Expect(await context.ProcessAsync(new(id, Name), () => context.ReserveAsync(message)));
        });
    }

    private static void Expect(Outcome outcome)
    {
        if (outcome is not (Outcome.Claimed or Outcome.Duplicate))
            throw new InvalidOperationException(outcome.ToString());
    }
}

// No deduplication; and the inbox table that people write with EF Core.
using Microsoft.EntityFrameworkCore;
using Microsoft.Extensions.DependencyInjection;
using Npgsql;

namespace Frameworks;

public static class ByHand
{
    public static Task NothingAsync(int handlers)
    {
        var database = NpgsqlDataSource.Create(Stock.Database);
        return Consumer.ConsumeAsync(handlers, async (_, message) =>
        {
            await using var connection = await database.OpenConnectionAsync();
            await connection.ReserveAsync(message);
        });
    }

    public static Task InboxTableAsync(int handlers)
    {
        var services = new ServiceCollection().AddStockContext().BuildServiceProvider();
        return Consumer.ConsumeAsync(handlers, async (id, message) =>
        {
            await using var scope = services.CreateAsyncScope();
            var context = scope.ServiceProvider.GetRequiredService<StockContext>();
            await using var transaction = await context.Database.BeginTransactionAsync();
            context.Add(new InboxMessage { MessageId = id, Consumer = "inventory.reserve-stock", ReceivedAt = DateTime.UtcNow });
            try
            {
                await context.SaveChangesAsync();
            }
            catch (DbUpdateException error) when (error.InnerException is PostgresException { SqlState: PostgresErrorCodes.UniqueViolation })
            {
                return;     // a duplicate
            }
            await context.ReserveAsync(message);
            await transaction.CommitAsync();
        });
    }
}

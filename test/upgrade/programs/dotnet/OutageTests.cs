using System.Data;
using Microsoft.EntityFrameworkCore;
using Npgsql;

namespace Programs;

// Work that opens its connection again, which is refused only between an outage and the work's end.
public sealed class OutageTests : ContextProgramBase
{
    [Fact]
    public async Task Work_can_roll_back_and_record_its_failure()
    {
        await using var shop = NewShop();
        await Assert.ThrowsAsync<FormatException>(() => shop.ProcessAsync(new("1", Name), async () =>
        {
            await shop.Database.RollbackTransactionAsync();
            shop.SellDirectly();
            throw new FormatException();
        }));
        Assert.Equal(1, await SoldAsync());
    }

    [Fact]
    public async Task An_outage_is_retried_although_the_work_cleans_up()
    {
        await using var shop = NewShop();
        var connection = (NpgsqlConnection)shop.Database.GetDbConnection();
        var tries = 0;
        await shop.ProcessAsync(new("1", Name), async () =>
        {
            try
            {
                if (++tries == 1)
                    await SqlAsync("SELECT pg_terminate_backend($1, 60000)", connection.ProcessID);
                shop.SellDirectly();
            }
            finally
            {
                if (connection.State == ConnectionState.Closed)
                    await connection.OpenAsync();
                await new NpgsqlCommand("SELECT pg_advisory_unlock_all()", connection).ExecuteNonQueryAsync();
            }
        });
        Assert.Equal((2, 1), (tries, await shop.Books.SumAsync(book => book.Sold)));
    }

    Shop NewShop() => new(new DbContextOptionsBuilder<Shop>()
        .UseNpgsql(ShopConnectionString, npgsql => npgsql.EnableRetryOnFailure(1, TimeSpan.Zero, null)).Options);
}

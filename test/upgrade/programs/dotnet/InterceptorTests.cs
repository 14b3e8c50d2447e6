using System.Data.Common;
using Microsoft.EntityFrameworkCore;
using Microsoft.EntityFrameworkCore.Diagnostics;
using Npgsql;

namespace Programs;

// Interceptors that act on a claim's commit.
public sealed class InterceptorTests : ContextProgramBase
{
    async Task<Outcome> SellAsync(Func<DbTransaction, InterceptionResult> committing, string content = "")
    {
        await using var shop = new Shop(new DbContextOptionsBuilder<Shop>().UseNpgsql(ShopConnectionString)
            .AddInterceptors(new Interceptor(committing)).Options);
        return await shop.ProcessAsync(new("a", Name, content), async () => shop.Books.Single().Sold++);
    }

    [Fact]
    public async Task An_interceptor_may_swallow_an_error_if_no_handler_has_run()
    {
        static InterceptionResult Swallow(DbTransaction transaction)
        {
            using var audit = new NpgsqlCommand("SELECT 1 / 0", (NpgsqlConnection?)transaction.Connection);
            Assert.Throws<PostgresException>(() => audit.ExecuteNonQuery());
            return default;
        }

        Assert.Equal(Outcome.Claimed, await SellAsync(_ => default));
        Assert.Equal(Outcome.Duplicate, await SellAsync(Swallow));
        Assert.Equal(Outcome.Mismatch, await SellAsync(Swallow, "other"));
        Assert.Equal(1, await SoldAsync());
    }

    [Fact]
    public async Task An_interceptor_may_suppress_the_commit_of_a_test()
    {
        Assert.Equal(Outcome.Claimed, await SellAsync(_ => InterceptionResult.Suppress()));
        Assert.Equal(0, await SoldAsync());
    }

    [Fact]
    public async Task An_interceptor_may_commit_by_itself()
    {
        Assert.Equal(Outcome.Claimed, await SellAsync(transaction =>
        {
            transaction.Commit();
            return InterceptionResult.Suppress();
        }));
        Assert.Equal(1, await SoldAsync());
    }

    sealed class Interceptor(Func<DbTransaction, InterceptionResult> committing) : DbTransactionInterceptor
    {
        public override ValueTask<InterceptionResult> TransactionCommittingAsync(
            DbTransaction transaction, TransactionEventData eventData, InterceptionResult result,
            CancellationToken cancellationToken = default) => new(committing(transaction));
    }
}

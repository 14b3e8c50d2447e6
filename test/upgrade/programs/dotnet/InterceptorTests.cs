using System.Data.Common;
using Microsoft.EntityFrameworkCore;
using Microsoft.EntityFrameworkCore.Diagnostics;

namespace Programs;

// Interceptors that act on a claim's commit.
public sealed class InterceptorTests : ContextProgramBase
{
    async Task<Outcome> SellAsync(Func<DbTransaction, InterceptionResult> committing)
    {
        await using var shop = new Shop(new DbContextOptionsBuilder<Shop>().UseNpgsql(ShopConnectionString)
            .AddInterceptors(new Interceptor(committing)).Options);
        return await shop.ProcessAsync(new("a", Name, ""), async () => shop.Books.Single().Sold++);
    }

    [Fact]
    public async Task An_interceptor_may_suppress_the_commit_of_a_test()
    {
        Assert.Equal(Outcome.Claimed, await SellAsync(_ => InterceptionResult.Suppress()));
        Assert.Equal(0, await SoldAsync());
    }

    sealed class Interceptor(Func<DbTransaction, InterceptionResult> committing) : DbTransactionInterceptor
    {
        public override ValueTask<InterceptionResult> TransactionCommittingAsync(
            DbTransaction transaction, TransactionEventData eventData, InterceptionResult result,
            CancellationToken cancellationToken = default) => new(committing(transaction));
    }
}

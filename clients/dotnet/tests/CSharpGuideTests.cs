// What docs/sql/csharp.md says of its method for a DbContext. OutageTests has the outages of both methods.
using System.ComponentModel.DataAnnotations.Schema;
using System.Data.Common;
using Microsoft.EntityFrameworkCore;
using Microsoft.EntityFrameworkCore.Diagnostics;
using Microsoft.Extensions.DependencyInjection;
using Npgsql;

namespace Packages;

public class CSharpGuideOnExtension(ExtensionEdition edition) : CSharpGuideTests(edition);

public sealed class CSharpGuidePortable : GuardedPortable
{
    // Each test has a consumer of its own.
    public override async ValueTask InitializeAsync()
    {
        await base.InitializeAsync();
        await AskAsync($"UPDATE {Quoted}.idem_setting SET auto_register = true");
    }
}

public class CSharpGuideWithGuards(CSharpGuidePortable edition) : CSharpGuideTests(edition), IClassFixture<CSharpGuidePortable>;

public abstract class CSharpGuideTests(Edition edition) : OutageBase(edition)
{
    [Table("reservation"), PrimaryKey(nameof(Consumer), nameof(OrderId))]
    public record Row([property: Column("consumer")] string Consumer, [property: Column("order_id")] int OrderId);

    public class Shop(DbContextOptions options) : DbContext(options)
    {
        public DbSet<Row> Rows => Set<Row>();
    }

    sealed class LosesFirstAnswer : DbTransactionInterceptor
    {
        int commits;

        public override Task TransactionCommittedAsync(DbTransaction transaction, TransactionEndEventData data, CancellationToken cancellation) =>
            ++commits == 1 ? throw new NpgsqlException("no answer", new IOException()) : Task.CompletedTask;
    }

    [Fact]
    public async Task The_changes_commit_with_the_claim_and_the_context_is_cleared()
    {
        await using var shop = NewShop();
        Assert.Equal((true, false), (await ReserveAsync(shop, 1), await ReserveAsync(shop, 1)));
        Assert.Empty(shop.ChangeTracker.Entries());
        Assert.Equal("1", await Orders());
    }

    [Theory]
    [InlineData(false)]
    [InlineData(true)]
    public async Task A_failed_try_is_not_saved_with_a_later_message(bool saves)
    {
        await using var shop = NewShop();
        await Assert.ThrowsAsync<FormatException>(() => ReserveAsync(shop, 1, async () =>
        {
            if (saves)
                await shop.SaveChangesAsync();
            throw new FormatException();
        }));
        Assert.Equal((true, "2"), (await ReserveAsync(shop, 2), await Orders()));
        Assert.Equal((true, "1 2"), (await ReserveAsync(shop, 1), await Orders()));
    }

    [Fact]
    public async Task A_context_that_tracks_entities_is_refused_and_keeps_them()
    {
        await using var shop = NewShop();
        shop.Add(new Row(Name, 2));
        await Assert.ThrowsAsync<InvalidOperationException>(() => ReserveAsync(shop, 1));
        await shop.SaveChangesAsync();
        Assert.Equal("2", await Orders());
    }

    [Fact]
    public async Task A_pooled_context_is_refused_and_one_from_its_options_is_not()
    {
        await using var services = new ServiceCollection()
            .AddDbContextPool<Shop>(options => options.UseNpgsql(SettingsFor(""))).BuildServiceProvider();
        await using var scope = services.CreateAsyncScope();
        var refusal = await Assert.ThrowsAsync<InvalidOperationException>(
            () => ReserveAsync(scope.ServiceProvider.GetRequiredService<Shop>(), 1));
        Assert.Contains("AddDbContext()", refusal.Message);
        await using var shop = new Shop(services.GetRequiredService<DbContextOptions<Shop>>());
        Assert.Equal((true, "1"), (await ReserveAsync(shop, 1), await Orders()));
    }

    [Theory]
    [InlineData("conflict")]
    [InlineData("unnoticed outage")]
    [InlineData("retries")]
    [InlineData("keepalive")]
    public async Task A_transient_failure_repeats_the_whole_transaction(string day)
    {
        await using var shop = NewShop(day);
        var runs = 0;
        Assert.True(await ReserveAsync(shop, 2, () => ++runs > 1 ? Task.CompletedTask : day == "conflict"
            ? shop.Database.ExecuteSqlRawAsync("DO 'BEGIN RAISE serialization_failure; END'")
            : SufferAsync(shop.Database.GetDbConnection(), day)));
        Assert.Equal((2, "2"), (runs, await Orders()));
    }

    [Fact]
    public async Task The_save_cannot_reconnect_either()
    {
        await using var shop = NewShop();
        var saves = 0;
        shop.SavingChanges += (_, _) =>
        {
            if (++saves == 1)
                Task.Run(() => SufferAsync(shop.Database.GetDbConnection(), "retries")).GetAwaiter().GetResult();
        };
        Assert.Equal((true, "2"), (await ReserveAsync(shop, 2), await Orders()));
    }

    [Fact]
    public async Task It_returns_false_if_a_retry_follows_a_lost_answer_to_COMMIT()
    {
        await using var shop = NewShop("", new LosesFirstAnswer());
        Assert.Equal((false, "1"), (await ReserveAsync(shop, 1), await Orders()));
    }

    [Theory]
    [InlineData(false)]
    [InlineData(true)]
    public async Task Nothing_is_saved_after_the_works_rollback(bool asSql)
    {
        await using var shop = NewShop();
        var error = await Record.ExceptionAsync(() => ReserveAsync(
            shop, 1, () => asSql ? shop.Database.ExecuteSqlRawAsync("ROLLBACK") : shop.Database.RollbackTransactionAsync()));
        Assert.True(CSharpGuide.IsLostClaim(error), $"{error}");
        Assert.Equal((true, "2"), (await ReserveAsync(shop, 2), await Orders()));
    }

    [Fact]
    public async Task A_cancelled_try_leaves_nothing_behind()
    {
        await using var shop = NewShop();
        using var stop = new CancellationTokenSource();
        await Assert.ThrowsAnyAsync<OperationCanceledException>(() => ReserveAsync(shop, 1, stop.CancelAsync, stop.Token));
        Assert.Equal((true, "2"), (await ReserveAsync(shop, 2), await Orders()));
    }

    Shop NewShop(string day = "", params IInterceptor[] interceptors) => new(new DbContextOptionsBuilder()
        .UseNpgsql(SettingsFor(day), npgsql => npgsql.EnableRetryOnFailure(2, TimeSpan.Zero, null)).AddInterceptors(interceptors).Options);

    Task<bool> ReserveAsync(Shop shop, int order, Func<Task>? then = null, CancellationToken cancellation = default) =>
        CSharpGuide.ContextOnceAsync(shop, $"{order}", Name, () =>
        {
            shop.Add(new Row(Name, order));
            return then?.Invoke() ?? Task.CompletedTask;
        }, cancellation);
}

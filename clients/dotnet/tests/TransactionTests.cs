// Ambient transactions, and handlers that end the transaction of their claim.
using System.Transactions;
using Bookstore;
using IdemInbox;
using Microsoft.EntityFrameworkCore;
using Npgsql;

namespace Packages;

public class TransactionTests(Database test)
{
    readonly Claim claim = new(Guid.NewGuid(), $"test-{Guid.NewGuid()}");

    string Insert => $"INSERT INTO reservation VALUES ('{claim.Consumer}', 1, 'Dune', 1)";

    static TransactionScope Scope() => new(TransactionScopeAsyncFlowOption.Enabled);

    Task<long> Rows() => test.AskAsync<long>("SELECT count(*) FROM reservation WHERE consumer = $1", claim.Consumer);

    [Fact]
    public async Task A_payment_is_not_repeated_after_its_scope_rolls_back()
    {
        var payments = 0;
        Task<Outcome> Pay() => test.Source.ActAsync(claim, async () => payments++, null);
        using (Scope())
            await Pay();
        Assert.Equal((Outcome.Duplicate, 1), (await Pay(), payments));
    }

    [Fact]
    public async Task A_takeover_outlives_its_scope()
    {
        for (var i = 0; i < 2; i++)
            using (Scope())
                await Assert.ThrowsAsync<IOException>(() => test.Source.ActAsync(
                    claim, () => throw new IOException(), async () => false, TimeSpan.Zero));
        Assert.Equal(2, await test.AskAsync<int>(
            "SELECT coalesce(max(attempt), 0) FROM idem_status($1, $2)", claim.MessageId, claim.Consumer));
    }

    [Theory]
    [InlineData("one round trip")]
    [InlineData("Npgsql")]
    [InlineData("EF Core")]
    public async Task A_duplicate_in_a_scope_is_refused_and_other_work_commits(string with)
    {
        await test.Source.ProcessAsync(claim, _ => Task.CompletedTask);
        await using var context = Database.Context();
        Exception? error;
        using (var scope = Scope())
        {
            await test.ExecuteAsync(Insert);
            error = await Record.ExceptionAsync(() => with switch
            {
                "Npgsql" => test.Source.ProcessAsync(claim, _ => Task.CompletedTask),
                "EF Core" => context.ProcessAsync(claim, () => Task.CompletedTask),
                _ => test.Source.ProcessAtOnceAsync(claim, [new(Insert)]),
            });
            scope.Complete();
        }
        Assert.Equal(1, await Rows());
        Assert.IsType<InvalidOperationException>(error);
    }

    [Theory]
    [InlineData(true, Outcome.Duplicate)]
    [InlineData(false, Outcome.Claimed)]
    public async Task ClaimAsync_joins_a_scope(bool commits, Outcome redelivered)
    {
        using (var scope = Scope())
        {
            await using var connection = await test.Source.OpenConnectionAsync();
            Assert.Equal(Outcome.Claimed, await connection.ClaimAsync(claim));
            await connection.FinishAsync();
            if (commits)
                scope.Complete();
        }
        Assert.Equal(redelivered, await test.Source.ProcessAsync(claim, _ => Task.CompletedTask));
    }

    [Fact]
    public async Task A_data_source_that_does_not_enlist_ignores_the_scope()
    {
        await using var source = NpgsqlDataSource.Create(Database.Name + ";Enlist=false");
        using (Scope())
            await source.ProcessAtOnceAsync(claim, [new(Insert)]);
        Assert.Equal(1, await Rows());
    }

    [Theory]
    [InlineData(null, false)]
    [InlineData(null, true)]
    [InlineData("ROLLBACK", false)]
    [InlineData("ROLLBACK", true)]
    [InlineData("ROLLBACK AND CHAIN", false)]
    public async Task EF_Core_saves_nothing_after_the_handler_rolls_back(string? sql, bool handlerSaves)
    {
        await using var context = Database.Context();
        var error = await Record.ExceptionAsync(() => context.ProcessAsync(claim, async () =>
        {
            context.Add(new Reservation { Consumer = claim.Consumer, Title = "Dune" });
            await (sql == null ? context.Database.RollbackTransactionAsync() : context.Database.ExecuteSqlRawAsync(sql));
            if (handlerSaves)
                await context.SaveChangesAsync();
        }));
        Assert.Equal(0, await Rows());
        Assert.IsType<InvalidOperationException>(error);
    }

    [Fact]
    public async Task A_transaction_that_the_handler_began_is_not_committed()
    {
        await Assert.ThrowsAsync<InvalidOperationException>(() => test.Source.ProcessAsync(claim,
            connection => new NpgsqlCommand("ROLLBACK; BEGIN; " + Insert, connection).ExecuteNonQueryAsync()));
        Assert.Equal(0, await Rows());
    }
}

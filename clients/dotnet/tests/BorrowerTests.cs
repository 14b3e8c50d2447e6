// The transaction commands of a connection's last borrower. ReturnedConnectionTests has the opposite direction.
using System.Globalization;
using IdemInbox;
using Microsoft.EntityFrameworkCore;
using Microsoft.EntityFrameworkCore.Diagnostics;
using Microsoft.Extensions.DependencyInjection;
using Npgsql;

namespace Packages;

public class BorrowerWithNpgsql(PortableEdition edition) : BorrowerTests(edition, efCore: false);

public class BorrowerWithEfCore(PortableEdition edition) : BorrowerTests(edition, efCore: true);

public abstract class BorrowerTests(Edition edition, bool efCore) : RunnerBase(edition, efCore)
{
    const int PoolSize = 3;

    // What the borrowers do while the next handler runs.
    readonly List<Func<Task>> late = [];

    [Theory]
    [InlineData("rolls back")]
    [InlineData("commits")]
    [InlineData("leaves it open")]
    [InlineData("leaves it failed")]
    [InlineData("rolls back and chains")]
    [InlineData("does not await its rollback")]
    [InlineData("does not await its commit")]
    [InlineData("rolls back late")]
    [InlineData("commits late")]
    [InlineData("disposes late")]
    public async Task The_last_borrower_does_not_decide_the_outcome(string habit)
    {
        var (runner, pool) = await StartAsync();
        await BorrowAllAsync(pool, habit);
        await runner.HandleAsync(Order(2));
        await BorrowAllAsync(pool, habit);
        await runner.HandleAsync(Order(-3));
        Assert.Equal(("1 2", "retrying"), (await Orders(), await States()));
        Assert.Contains("after its work", (string?)await Errors());

        await BorrowAllAsync(pool, habit);
        var claim = new Claim(4, Name) { Schema = Edition.Schema };
        await using var context = new DbContext(new DbContextOptionsBuilder().UseNpgsql(pool)
            .AddInterceptors(new Idle()).Options);
        Assert.Equal(Outcome.Claimed, await (EfCore
            ? context.ProcessAsync(claim, () => WorkAsync((NpgsqlConnection)context.Database.GetDbConnection(), 4))
            : pool.ProcessAsync(claim, connection => WorkAsync(connection, 4))));
        Assert.Equal("1 2 4", await Orders());
    }

    // Npgsql hands a disposed transaction's object to the next borrower, so this really ends the claim's transaction.
    [Fact]
    public async Task A_second_disposal_parks_the_message()
    {
        var (runner, pool) = await StartAsync();
        await BorrowAllAsync(pool, "disposes twice");
        await runner.HandleAsync(Order(2));
        Assert.Equal(("1", "parked"), (await Orders(), await States()));

        await Ask("SELECT idem_replay($consumer)");
        await runner.RunDueAsync(TimeSpan.FromHours(1));
        Assert.Equal(("1 2", ""), (await Orders(), await States()));
    }

    async Task<(InboxRunner, NpgsqlDataSource)> StartAsync()
    {
        NpgsqlDataSource pool = null!;
        var runner = Runner((work, _) =>
        {
            pool = work.Services.GetRequiredService<NpgsqlDataSource>();
            return WorkAsync(work.Connection, int.Parse(work.Message.Id, CultureInfo.InvariantCulture));
        }, options => options.Polling = false, $"Maximum Pool Size={PoolSize}");
        await runner.HandleAsync(Order(1));
        return (runner, pool);
    }

    async Task WorkAsync(NpgsqlConnection connection, int order)
    {
        await Reserve(connection, order);
        foreach (var step in late)
            await step();
        late.Clear();
        if (order < 0)
            throw new InvalidOperationException("The handler fails after its work.");
    }

    async Task BorrowAllAsync(NpgsqlDataSource pool, string habit)
    {
        var connections = await Task.WhenAll(Enumerable.Range(0, PoolSize).Select(_ => pool.OpenConnectionAsync().AsTask()));
        foreach (var connection in connections)
        {
            var transaction = await connection.BeginTransactionAsync();
            await Record.ExceptionAsync(() => Execute(connection, habit == "leaves it failed" ? "SELECT 1 / 0" : "SELECT 1"));
            var ending = habit switch
            {
                "rolls back" or "does not await its rollback" => transaction.RollbackAsync(),
                "commits" or "does not await its commit" => transaction.CommitAsync(),
                "rolls back and chains" => Execute(connection, "ROLLBACK AND CHAIN"),
                "disposes twice" => transaction.DisposeAsync().AsTask(),
                _ => Task.CompletedTask,
            };
            // Npgsql refuses to take back a connection whose command is still running.
            if (!habit.StartsWith("does not await", StringComparison.Ordinal)
                || await Record.ExceptionAsync(connection.CloseAsync) != null)
                await ending;
            await connection.DisposeAsync();
            late.Add(habit switch
            {
                "rolls back late" => () => Assert.ThrowsAsync<InvalidOperationException>(() => transaction.RollbackAsync()),
                "commits late" => () => Assert.ThrowsAsync<InvalidOperationException>(() => transaction.CommitAsync()),
                "disposes late" or "disposes twice" => () => transaction.DisposeAsync().AsTask(),
                _ => () => ending,
            });
        }
    }

    static Task<int> Execute(NpgsqlConnection connection, string sql) => new NpgsqlCommand(sql, connection).ExecuteNonQueryAsync();

    sealed class Idle : DbTransactionInterceptor;
}

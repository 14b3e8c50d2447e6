// A handler gives its connection back to the pool, and a request borrows it before the handler has ended.
using Bookstore;
using IdemInbox;
using Microsoft.EntityFrameworkCore;
using Microsoft.Extensions.DependencyInjection;
using Npgsql;

namespace Packages;

public class ReturnedWithNpgsql(PortableEdition edition) : ReturnedConnectionTests(edition, efCore: false)
{
    [Theory]
    [InlineData("closes")]
    [InlineData("disposes, closes")]
    [InlineData("closes, disposes")]
    public Task The_next_borrower_keeps_its_transaction(string steps) => PlayAsync(steps);
}

public class ReturnedWithEfCore(PortableEdition edition) : ReturnedConnectionTests(edition, efCore: true)
{
    [Theory]
    [InlineData("closes")]
    [InlineData("rolls the context back")]
    [InlineData("disposes of the context's")]
    public Task The_next_borrower_keeps_its_transaction(string steps) => PlayAsync(steps);
}

public class ReturnedWithSavepoints(PortableEdition edition) : ReturnedConnectionTests(edition, efCore: true)
{
    [Theory]
    [InlineData("begins, closes")]
    [InlineData("begins, disposes of the context's")]
    public Task The_next_borrower_keeps_its_transaction(string steps) => PlayAsync(steps);

    protected override DbContextOptionsBuilder Configure(DbContextOptionsBuilder options) => options.UseIdemInboxSavepoints();
}

public abstract class ReturnedConnectionTests(Edition edition, bool efCore) : RunnerBase(edition, efCore)
{
    protected async Task PlayAsync(string steps)
    {
        NpgsqlTransaction request = null!;
        NpgsqlConnection borrowed = null!;
        var runner = Runner(async (work, token) =>
        {
            var (backend, transaction) = (work.Connection.ProcessID, work.Transaction);
            var database = work.Services.GetService<BookstoreContext>()?.Database;
            var ofContext = database?.CurrentTransaction;
            await Reserve(work.Connection, 1);
            foreach (var step in steps.Split(", "))
                await (step switch
                {
                    "begins" => database!.BeginTransactionAsync(token),
                    "closes" => work.Connection.CloseAsync(),
                    "disposes" => transaction.DisposeAsync().AsTask(),
                    "rolls the context back" => database!.RollbackTransactionAsync(token),
                    _ => ofContext!.DisposeAsync().AsTask(),
                });
            borrowed = await BorrowAsync(work.Services.GetRequiredService<NpgsqlDataSource>(), backend);
            request = await borrowed.BeginTransactionAsync(token);
            await Reserve(borrowed, 2);
        }, options => options.Polling = false);

        await runner.HandleAsync(Order(1));
        await using (borrowed)
            await request.CommitAsync();
        Assert.Equal(("2", "parked"), (await Orders(), await States()));
    }

    // Holds the pool's other connections until it gets that one.
    static async Task<NpgsqlConnection> BorrowAsync(NpgsqlDataSource pool, int backend)
    {
        var connection = await pool.OpenConnectionAsync();
        if (connection.ProcessID == backend)
            return connection;
        await using (connection)
            return await BorrowAsync(pool, backend);
    }
}

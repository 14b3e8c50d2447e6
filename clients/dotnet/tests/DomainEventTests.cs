// A context that dispatches its domain events after each save, to a handler that swallows a database error.
using IdemInbox;
using Microsoft.EntityFrameworkCore;
using Npgsql;

namespace Packages;

public class DomainEventsOnExtension(ExtensionEdition edition) : DomainEventTests(edition);

public class DomainEventsOnPortable(PortableEdition edition) : DomainEventTests(edition);

public abstract class DomainEventTests(Edition edition) : EditionTests(edition)
{
    sealed class Shop(DbContextOptions options, string handlersStatement) : CSharpGuideTests.Shop(options)
    {
        public override async Task<int> SaveChangesAsync(CancellationToken cancellationToken = default)
        {
            var saved = await base.SaveChangesAsync(cancellationToken);
            if (saved > 0)
                await Record.ExceptionAsync(() => Database.ExecuteSqlRawAsync(handlersStatement, cancellationToken));
            return saved;
        }
    }

    public static MatrixTheoryData<string, bool> Cases => new(["claim", "sending", "position"], [false, true]);

    [Theory, MemberData(nameof(Cases))]
    public async Task A_swallowed_error_after_the_save_fails_the_call(string method, bool workSaves)
    {
        var error = await Assert.ThrowsAsync<PostgresException>(() => DeliverAsync(method, workSaves, "SELECT 1 / 0"));
        Assert.Equal((PostgresErrorCodes.InFailedSqlTransaction, ""), (error.SqlState, await Orders()));

        Assert.Equal(Outcome.Claimed, await DeliverAsync(method, workSaves, "SELECT 1"));
        Assert.Equal(Outcome.Duplicate, await DeliverAsync(method, workSaves, "SELECT 1"));
        Assert.Equal("1", await Orders());
    }

    async Task<Outcome> DeliverAsync(string method, bool workSaves, string handlersStatement)
    {
        await using var shop = new Shop(new DbContextOptionsBuilder().UseNpgsql(Server.Source).Options, handlersStatement);
        async Task WorkAsync()
        {
            shop.Add(new CSharpGuideTests.Row(Name, 1));
            if (workSaves)
                await shop.SaveChangesAsync();
        }

        var claim = new Claim(1, Name) { Schema = Edition.Schema };
        return await (method switch
        {
            "claim" => shop.ProcessAsync(claim, WorkAsync),
            "sending" => shop.ProcessAsync(claim, _ => WorkAsync(), (_, _) => Task.CompletedTask),
            _ => shop.ProcessPositionAsync(new("stream", 0, Name, null) { Schema = Edition.Schema }, WorkAsync),
        });
    }
}

// A handler may enter its tenant's schema or role for the rest of its transaction.
using Bookstore;
using Dapper;
using IdemInbox;
using Microsoft.EntityFrameworkCore;
using Microsoft.Extensions.DependencyInjection;
using Npgsql;

namespace Packages;

public class TenantsOnExtension(ExtensionEdition edition) : TenantTests(edition);

public class TenantsOnPortable(PortableEdition edition) : TenantTests(edition);

public abstract class TenantTests(Edition edition) : EditionTests(edition)
{
    readonly string tenant = $"tenant_{Guid.NewGuid():N}";

    [Theory]
    [InlineData("ProcessAsync")]
    [InlineData("batch")]
    [InlineData("positions")]
    [InlineData("own transaction")]
    [InlineData("EF Core")]
    [InlineData("InboxConsumer")]
    [InlineData("request's send")]
    public async Task The_work_and_what_it_sends_commit_as_the_tenant(string with)
    {
        // The deferred trigger shows whose role and search path are in force at the commit.
        await Server.AskAsync($"""
            CREATE ROLE {tenant}; CREATE SCHEMA {tenant} AUTHORIZATION {tenant};
            SET LOCAL ROLE {tenant}; SET LOCAL search_path = {tenant};
            CREATE TABLE invoice (n int, committed_by text);
            CREATE FUNCTION sign() RETURNS trigger LANGUAGE plpgsql AS
                'BEGIN UPDATE invoice SET committed_by = current_user; RETURN NULL; END';
            CREATE CONSTRAINT TRIGGER sign AFTER INSERT ON invoice
                INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION sign()
            """);
        await using var source = NpgsqlDataSource.Create(
            new NpgsqlConnectionStringBuilder(Server.Name) { SearchPath = Edition.Quoted }
                .ToString());
        await DeliverAsync(with, source);
        Assert.Equal(tenant, await Server.AskAsync(
            $"SELECT string_agg(committed_by, ' ') FROM {tenant}.invoice"));
        Assert.Equal(1, await Client.SweepAsync(Name, (_, _) => Task.CompletedTask, TimeSpan.Zero));
    }

    async Task WorkAsync(NpgsqlConnection connection, ClaimOutbox outbox)
    {
        await connection.ExecuteAsync($"SET LOCAL ROLE {tenant}; SET LOCAL search_path = {tenant}");
        await outbox.SendTextAsync("out", "sent");
        await connection.ExecuteAsync("INSERT INTO invoice VALUES (1)");
    }

    async Task DeliverAsync(string with, NpgsqlDataSource source)
    {
        var (claim, position) = (new Claim(1, Name), new PositionClaim("s", 0, Name, null));
        Task Work(NpgsqlConnection connection) => WorkAsync(connection, new(connection, claim));
        await using var services = new ServiceCollection().AddLogging().AddSingleton(source)
            .AddIdemInboxConsumer(Name, (work, _) => WorkAsync(work.Connection, work.Outbox))
            .BuildServiceProvider();
        await using var context = new BookstoreContext(
            new DbContextOptionsBuilder().UseNpgsql(source).Options);
        await using var own = await source.OpenConnectionAsync();
        switch (with)
        {
            case "ProcessAsync":
                await source.ProcessAsync(claim, Work);
                break;
            case "batch":   // the second message's claim is released under the first one's tenant
                await source.ProcessBatchAsync([claim, new(2, Name)],
                    (connection, i) => i == 0 ? Work(connection) : throw new FormatException());
                break;
            case "positions":
                await source.ProcessPositionsAsync([position],
                    (connection, _) => WorkAsync(connection, new(connection, position)));
                break;
            case "own transaction":
                var transaction = await own.BeginTransactionAsync();
                await own.ClaimAsync(claim);
                await Work(own);
                await own.FinishAsync();
                await transaction.CommitAsync();
                break;
            case "request's send":  // which knows the inbox from the first transaction
                await using (var earlier = await own.BeginTransactionAsync())
                    await earlier.SendAsync(Name, "out", []);
                await own.CloseAsync();
                await source.ProcessAsync(claim, async connection =>
                {
                    await connection.ExecuteAsync($"SET LOCAL ROLE {tenant}; SET LOCAL search_path = {tenant}");
                    await connection.SendAsync(Name, "out", []);
                    await connection.ExecuteAsync("INSERT INTO invoice VALUES (1)");
                });
                break;
            case "EF Core":
                await context.ProcessAsync(
                    claim, () => Work((NpgsqlConnection)context.Database.GetDbConnection()));
                break;
            default:
                var consumer = services.GetRequiredKeyedService<InboxConsumer>(Name);
                Assert.Null((await consumer.HandleAsync(new(1, []))).Error);
                break;
        }
    }
}

// The setting that docs/sql/csharp.md gives for Respawn.
using IdemInbox;
using Npgsql;
using Respawn;

namespace Packages;

public sealed class RespawnedExtension() : Edition(InboxEdition.Extension);

public sealed class RespawnedPortable() : Edition(InboxEdition.Portable);

public class RespawnOnExtension(RespawnedExtension edition) : RespawnTests(edition), IClassFixture<RespawnedExtension>;

public class RespawnOnPortable(RespawnedPortable edition) : RespawnTests(edition), IClassFixture<RespawnedPortable>;

public abstract class RespawnTests(Edition edition) : EditionTests(edition)
{
    [Fact]
    public async Task A_reset_that_excludes_the_schema_keeps_the_consumers_and_the_guards()
    {
        await Server.AskAsync($"SELECT {Edition.Quoted}.idem_setup('{{{Name}}}')");
        Server.Source.Clear();  // the extension's guards apply to new sessions
        Assert.Equal(Outcome.Claimed, await Client.ProcessAsync(new("1", Name), connection => Reserve(connection, 1)));

        await using var connection = await Server.Source.OpenConnectionAsync();
        var respawner = await Respawner.CreateAsync(connection, new() { DbAdapter = DbAdapter.Postgres, SchemasToExclude = [Edition.Schema] });
        await respawner.ResetAsync(connection);
        Assert.Equal("", await Orders());
        Assert.Equal(Outcome.Duplicate, await Client.ProcessAsync(new("1", Name), Nothing));

        await Server.AskAsync($"SELECT {Edition.Quoted}.idem_reset()");
        Assert.Equal(Outcome.Claimed, await Client.ProcessAsync(new("1", Name), Nothing));
        await Assert.ThrowsAsync<PostgresException>(() => Client.ProcessAsync(new("2", "misspelled"), Nothing));
        await using var unfinished = await connection.BeginTransactionAsync();
        await connection.ClaimAsync(new("3", Name) { Schema = Edition.Schema });
        await Assert.ThrowsAsync<PostgresException>(() => unfinished.CommitAsync());
    }
}

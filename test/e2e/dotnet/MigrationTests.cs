// InstallIdemInbox() without a schema.
using IdemInbox;
using Microsoft.EntityFrameworkCore.Migrations;
using Microsoft.EntityFrameworkCore.Migrations.Operations;
using Npgsql;

namespace Packages;

public class MigrationOnExtension(ExtensionEdition edition) : MigrationTests(edition);

public class MigrationOnPortable(PortableEdition edition) : MigrationTests(edition);

public abstract class MigrationTests(Edition edition) : EditionTests(edition)
{
    [Theory]
    [InlineData("", Edition.Quoted)]
    [InlineData($"SET LOCAL search_path = public, {Edition.Quoted};", Edition.Quoted)]
    [InlineData($"DROP SCHEMA {Edition.Quoted} CASCADE;", "public")]
    public async Task An_inbox_in_any_schema_counts(string before, string schemas)
    {
        var install = (SqlOperation)new MigrationBuilder(null).InstallIdemInbox(InboxEdition.Portable).Operations[0];
        await using var connection = await Server.Source.OpenConnectionAsync();
        await using var rolledBack = await connection.BeginTransactionAsync();
        await new NpgsqlCommand(before + install.Sql, connection).ExecuteNonQueryAsync();
        Assert.Equal(schemas, await new NpgsqlCommand(
            "SELECT string_agg(pronamespace::regnamespace::text, ' ') FROM pg_proc WHERE proname = 'idem_version'", connection).ExecuteScalarAsync());
    }
}

// InstallIdemInbox(). The cases of the shared prelude are in clients/python/tests/test_install.py.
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

public class MigrationReplicaTests
{
    [Theory]
    [InlineData(InboxEdition.Extension)]
    [InlineData(InboxEdition.Portable)]
    public async Task Replicas_install_together_and_leave_a_newer_inbox_alone(InboxEdition edition)
    {
        var name = $"replicas_{Guid.NewGuid():N}";
        await using var server = NpgsqlDataSource.Create(Database.Name);
        await server.CreateCommand($"CREATE DATABASE {name}").ExecuteNonQueryAsync();
        await using var source = NpgsqlDataSource.Create(
            $"{Database.Name};Database={name};Options=-c default_transaction_isolation=serializable");
        Task<object?> Run(string sql) => source.CreateCommand(sql).ExecuteScalarAsync();
        var migration = new MigrationBuilder(null).InstallIdemInbox(edition, "inbox");
        var install = ((SqlOperation)migration.Operations[0]).Sql;

        await Task.WhenAll(Run(install), Run(install), Run(install));
        Assert.Equal(false, await Run("SELECT inbox.idem_seen('a', 'c')"));

        await Run("CREATE OR REPLACE FUNCTION inbox.idem_version() RETURNS text RETURN '99.0.0'");
        await Run(install);
        Assert.Equal("99.0.0", await Run("SELECT inbox.idem_version()"));
    }
}

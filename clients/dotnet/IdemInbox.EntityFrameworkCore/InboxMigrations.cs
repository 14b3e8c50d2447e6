using System.Text;
using Microsoft.EntityFrameworkCore.Migrations;

namespace IdemInbox;

/// <summary>The two implementations of the inbox's SQL interface.</summary>
public enum InboxEdition
{
    /// <summary>The C extension. Needs its files on the server, and a superuser.</summary>
    Extension,

    /// <summary>Plain SQL for managed servers, included in this package. Needs CREATE on the schema.</summary>
    Portable,
}

/// <summary>Installs the inbox from a migration.</summary>
public static class InboxMigrations
{
    /// <summary>
    /// Installs an edition. Repeating the call keeps all data, and updates the portable edition
    /// unless the installed one is newer.
    /// </summary>
    /// <param name="migration">The argument of Migration.Up.</param>
    /// <param name="edition">What to install.</param>
    /// <param name="schema">
    /// Created if missing. Null accepts an inbox in any schema, and otherwise uses the current one.
    /// </param>
    public static MigrationBuilder InstallIdemInbox(
        this MigrationBuilder migration, InboxEdition edition, string? schema = null)
    {
        var (script, defaultTarget) = edition switch
        {
            InboxEdition.Extension =>
                ("CREATE EXTENSION IF NOT EXISTS idem_inbox", "current_schema()"),
            InboxEdition.Portable => (Read("idem_inbox.sql"), "NULL"),
            _ => throw new ArgumentOutOfRangeException(nameof(edition)),
        };
        var target = schema == null ? defaultTarget : TextExpression(schema);
        // A single DO block is also valid inside those of "dotnet ef migrations script --idempotent".
        migration.Sql(Read("prelude.sql").TrimEnd()
            .Replace("@target@", target, StringComparison.Ordinal)
            .Replace("@script@", script, StringComparison.Ordinal) + ";");
        return migration;
    }

    // In hexadecimal, no name can end the quotes around it.
    private static string TextExpression(string text) =>
        $"convert_from(decode('{Convert.ToHexString(Encoding.UTF8.GetBytes(text))}', 'hex'), 'UTF8')";

    private static string Read(string resource)
    {
        using var stream = typeof(InboxMigrations).Assembly.GetManifestResourceStream(resource)!;
        using var reader = new StreamReader(stream);
        return reader.ReadToEnd();
    }
}

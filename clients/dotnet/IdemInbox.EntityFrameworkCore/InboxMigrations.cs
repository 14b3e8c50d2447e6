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
    /// <summary>Installs an edition. Repeating the call keeps all data, and updates the portable edition.</summary>
    /// <param name="migration">The argument of Migration.Up.</param>
    /// <param name="edition">What to install.</param>
    /// <param name="schema">Created if missing. Null uses the current schema.</param>
    public static MigrationBuilder InstallIdemInbox(this MigrationBuilder migration, InboxEdition edition, string? schema = null)
    {
        var target = schema == null ? "current_schema()" : Literal(schema);
        var install = edition switch
        {
            InboxEdition.Extension => "CREATE EXTENSION IF NOT EXISTS idem_inbox",
            InboxEdition.Portable => PortableScript(),
            _ => throw new ArgumentOutOfRangeException(nameof(edition)),
        };
        // A single DO block is also valid inside the blocks of "dotnet ef migrations script --idempotent".
        migration.Sql("DO " + Literal($"""
            DECLARE
                target text := quote_ident({target});
                saved_path text := current_setting('search_path');
            BEGIN
                IF target IS NULL THEN
                    RAISE invalid_schema_name USING MESSAGE = 'no schema has been selected to create in';
                ELSIF to_regnamespace(target) IS NULL THEN
                    EXECUTE 'CREATE SCHEMA ' || target;
                END IF;
                PERFORM set_config('search_path', target, true);
                EXECUTE {Literal(install)};
                PERFORM set_config('search_path', saved_path, true);
            END
            """) + ";");
        return migration;
    }

    // Dollar quoting keeps a generated script readable.
    private static string Literal(string text)
    {
        var tag = "$idem";
        while (text.Contains(tag, StringComparison.Ordinal))
            tag += "_";
        return $"{tag}${text}{tag}$";
    }

    private static string PortableScript()
    {
        using var reader = new StreamReader(typeof(InboxMigrations).Assembly.GetManifestResourceStream("idem_inbox.sql")!);
        return reader.ReadToEnd();
    }
}

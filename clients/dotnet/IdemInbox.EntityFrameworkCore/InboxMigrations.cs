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
    // A second inbox would not know what the first has processed. One on the search path comes first.
    private const string FindInbox = """
        SELECT array_agg(pronamespace::regnamespace::text), bool_and(pg_function_is_visible(p.oid) OR pg_get_userbyid(proowner) = current_user)
        INTO found_in, is_ours FROM pg_proc p JOIN pg_namespace n ON n.oid = pronamespace
        WHERE proname = 'idem_version' AND pronargs = 0 AND nspname !~ '^pg_temp_'
          AND p.oid = coalesce(to_regprocedure('idem_version()'), p.oid);
        IF EXISTS (SELECT FROM pg_extension WHERE extname = 'idem_inbox' AND extnamespace::regnamespace::text = ANY (found_in)) THEN
            RETURN;
        ELSIF cardinality(found_in) > 1 THEN
            RAISE invalid_schema_name USING MESSAGE = 'there are several inboxes, and none is on the search path',
                DETAIL = 'They are in the schemas ' || array_to_string(found_in, ', ') || '.', HINT = 'Pass the schema.';
        ELSIF NOT is_ours THEN
            -- An update would run the functions of that role with our privileges.
            RAISE WARNING USING MESSAGE = 'the inbox in schema ' || found_in[1] || ' was not updated',
                DETAIL = 'It belongs to another role.', HINT = 'Pass the schema.';
            RETURN;
        END IF;
        target := coalesce(found_in[1], target);
        """;

    /// <summary>Installs an edition. Repeating the call keeps all data, and updates the portable edition.</summary>
    /// <param name="migration">The argument of Migration.Up.</param>
    /// <param name="edition">What to install.</param>
    /// <param name="schema">Created if missing. Null accepts an inbox in any schema, and otherwise uses the current one.</param>
    public static MigrationBuilder InstallIdemInbox(this MigrationBuilder migration, InboxEdition edition, string? schema = null)
    {
        var target = schema == null ? "current_schema()" : Literal(schema);
        var find = schema == null && edition == InboxEdition.Portable ? FindInbox : "";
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
                found_in text[];
                is_ours bool;
            BEGIN
                {find}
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

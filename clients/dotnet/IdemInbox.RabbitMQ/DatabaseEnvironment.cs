using System.Globalization;
using Npgsql;

namespace IdemInbox;

// The database that libpq's environment variables name.
internal static class DatabaseEnvironment
{
    // Npgsql reads the other variables itself.
    public static NpgsqlDataSource CreateDataSource()
    {
        static string? Variable(string name) =>
            Environment.GetEnvironmentVariable(name) is { Length: > 0 } value ? value : null;

        return NpgsqlDataSource.Create(new NpgsqlConnectionStringBuilder
        {
            Host = Variable("PGHOST") ?? "localhost",
            Port = int.Parse(Variable("PGPORT") ?? "5432", CultureInfo.InvariantCulture),
            Database = Variable("PGDATABASE"),
            // The reset does not work behind PgBouncer, and discards the plans that retries need.
            NoResetOnClose = true,
        });
    }
}

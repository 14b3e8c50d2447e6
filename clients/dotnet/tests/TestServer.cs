using System.Globalization;
using System.Runtime.CompilerServices;
using Npgsql;

// The PostgreSQL server that libpq's variables name. The tests create databases of their own on it.
static class TestServer
{
    // Npgsql reads PGPASSWORD itself. NPGSQL holds any further settings, such as those for a pooler.
    public static string Settings(string database) => new NpgsqlConnectionStringBuilder(Variable("NPGSQL"))
    {
        Host = Variable("PGHOST"),
        Port = int.Parse(Variable("PGPORT") ?? "5432", CultureInfo.InvariantCulture),
        Username = Variable("PGUSER"),
        Database = database,
    }.ConnectionString;

    // The tests reach no other host, also if they run without make.
    [ModuleInitializer]
    public static void TurnTelemetryOff() => Environment.SetEnvironmentVariable("MASSTRANSIT_USAGE_TELEMETRY", "false");

    public static string? Variable(string name) =>
        Environment.GetEnvironmentVariable(name) is { Length: > 0 } value ? value : null;

    // Replaces what an earlier run has left.
    public static async Task CreateDatabaseAsync(string settings)
    {
        var name = new NpgsqlConnectionStringBuilder(settings).Database;
        await using var server = await ConnectAsync();
        await new NpgsqlCommand($"DROP DATABASE IF EXISTS \"{name}\" WITH (FORCE)", server).ExecuteNonQueryAsync();
        await new NpgsqlCommand($"CREATE DATABASE \"{name}\"", server).ExecuteNonQueryAsync();
    }

    static async Task<NpgsqlConnection> ConnectAsync()
    {
        try
        {
            var connection = new NpgsqlConnection(Settings(Variable("PGDATABASE") ?? "postgres"));
            await connection.OpenAsync();
            return connection;
        }
        catch (Exception error)
        {
            throw new InvalidOperationException(
                $"Cannot connect to the server in PGHOST, PGPORT and PGUSER ({error.Message}). " +
                "Run 'make try' in another terminal, and then the command that it prints in this one.");
        }
    }
}

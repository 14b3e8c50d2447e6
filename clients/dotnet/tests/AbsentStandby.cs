using Npgsql;

namespace Packages;

// While it exists, the whole server's commits wait for a synchronous standby that never comes.
public sealed class AbsentStandby(Edition edition) : IAsyncDisposable
{
    public static async Task<AbsentStandby> NameAsync(Edition edition)
    {
        var standby = new AbsentStandby(edition);
        await standby.ChangeAsync("SET synchronous_standby_names = 'absent'", "absent");
        await edition.AskAsync("CHECKPOINT");   // commits go by what the checkpointer has read
        return standby;
    }

    public async ValueTask DisposeAsync() => await ChangeAsync("RESET synchronous_standby_names", "");

    // A new session has the value only once the server has signalled all others.
    async Task ChangeAsync(string change, string value)
    {
        await edition.AskAsync($"ALTER SYSTEM {change}");
        await edition.AskAsync("SELECT pg_reload_conf()");
        await using var sessions = NpgsqlDataSource.Create($"{edition.Name};Pooling=false");
        await Wait.UntilAsync(async () => value.Equals(await sessions.CreateCommand("SHOW synchronous_standby_names").ExecuteScalarAsync()));
    }
}

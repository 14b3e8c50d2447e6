using System.Data.Common;
using System.Text.Json;
using IdemInbox;
using Microsoft.EntityFrameworkCore.Diagnostics;
using Npgsql;

namespace Bookstore;

// A moment in a consumer's work at which the story has something happen, once.
class Mark
{
    Func<Task>? next;

    public void Next(Func<Task> what) => next = what;

    public Task ReachedAsync() => Interlocked.Exchange(ref next, null)?.Invoke() ?? Task.CompletedTask;
}

// The moment after an UPDATE of EF Core: in a transaction, if there is one, before its COMMIT.
class AfterUpdate : DbCommandInterceptor
{
    public Mark Mark { get; } = new();

    public override async ValueTask<int> NonQueryExecutedAsync(
        DbCommand command, CommandExecutedEventData data, int rows, CancellationToken cancellation)
    {
        await Mark.ReachedAsync();
        return rows;
    }
}

// What the scenes need to make things happen, and to see what has become of them.
class Stage(NpgsqlDataSource database)
{
    class Crash : Exception;

    public static void Say(string scene, string line) => Console.WriteLine($"{$"[{scene}]",-20} {line}");

    // as SQL has it
    public static string Name(Outcome outcome) => JsonNamingPolicy.SnakeCaseLower.ConvertName($"{outcome}");

    public async Task<T> AskAsync<T>(string sql, params object[] values)
    {
        await using var command = database.CreateCommand(sql);
        foreach (var value in values)
            command.Parameters.AddWithValue(value);
        return (T)(await command.ExecuteScalarAsync())!;
    }

    public Task<int> ReservedAsync() => AskAsync<int>("SELECT reserved FROM stock_item");

    // A new message, and nothing reserved.
    public async Task<Guid> NewMessageAsync()
    {
        await AskAsync<object>("UPDATE stock_item SET reserved = 0");
        return Guid.CreateVersion7();
    }

    // Delivers to a consumer that ends at a mark. For the database an exception that nobody
    // handles is what a killed process is: a connection that ends without COMMIT.
    public static async Task CrashAsync(Mark mark, Func<Task> deliver)
    {
        mark.Next(() => throw new Crash());
        try
        {
            await deliver();
        }
        catch (Crash)
        {
            return;
        }
        throw new InvalidOperationException("the consumer should not have come to its end");
    }

    // Delivers two copies at once. The first one stays at its mark, in its transaction, until the
    // second one waits for it, or has ended. Says also what that wanted to lock: a table, if it was
    // a row of it, else the claim.
    public async Task<(Outcome First, Outcome Second, string? WaitedOn)> AtOnceAsync(
        Mark mark, Func<Task<Outcome>> deliver)
    {
        Task<Outcome>? second = null;
        string? waitedOn = null;
        mark.Next(async () =>
        {
            second = deliver();
            while (waitedOn == null && !second.IsCompleted)
            {
                await Task.Delay(10);
                // who waits for the owner of a row holds that row's tuple lock meanwhile
                waitedOn = await AskAsync<string?>("""
                    SELECT coalesce((SELECT relation::regclass::text FROM pg_locks
                        WHERE pid = s.pid AND locktype = 'tuple'), 'claim')
                    FROM pg_stat_activity s
                    WHERE datname = current_database() AND cardinality(pg_blocking_pids(pid)) > 0
                    """);
            }
        });
        return (await deliver(), await second!, waitedOn);
    }

    // Makes everything a month older, and takes maintenance steps until the records have expired.
    // A step can be blocked, as by autovacuum.
    public async Task RetentionPassesAsync(Func<Task<bool>> expired)
    {
        await AskAsync<object>("SELECT inbox.idem_age('30 days')");
        while (await AskAsync<string>("SELECT inbox.idem_maintain()") != "nothing" && !await expired())
            await Task.Delay(10);
    }
}

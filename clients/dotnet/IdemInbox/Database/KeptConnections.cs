using System.Diagnostics;
using Npgsql;

namespace IdemInbox;

// Passes a connection from one of a busy runner's calls to the next, without giving it back to the
// pool in between. Npgsql would reset it each time, which costs the server more than most of those
// calls, although they leave nothing behind. Thread-safe.
internal sealed class KeptConnections(NpgsqlDataSource pool)
{
    // The pool's other users may be waiting for it.
    private static readonly TimeSpan LongestIdle = TimeSpan.FromMilliseconds(50);

    // Only a connection that comes back is subject to the pool's lifetime and to its clearing.
    private static readonly TimeSpan LongestLoan = TimeSpan.FromSeconds(1);

    // The one that was used last is at the end.
    private readonly List<Loan> idle = [];
    private bool isWatching;

    public async Task<T> UseAsync<T>(Func<NpgsqlConnection, Task<T>> use, bool needsReset, CancellationToken cancellation)
    {
        var loan = TakeIdle() ?? new(await pool.OpenConnectionAsync(cancellation), Stopwatch.GetTimestamp());
        var keeps = false;
        try
        {
            var result = await use(loan.Connection);
            keeps = !needsReset && !cancellation.IsCancellationRequested
                && Stopwatch.GetElapsedTime(loan.OpenedAt) < LongestLoan;
            return result;
        }
        catch
        {
            ReturnIdleFor(TimeSpan.Zero);   // the caller may clear the pool before it tries again
            throw;
        }
        finally
        {
            if (keeps)
                Keep(loan);
            else
                await loan.Connection.DisposeAsync();
        }
    }

    private Loan? TakeIdle()
    {
        lock (idle)
        {
            if (idle is not [.., var latest])
                return null;
            idle.RemoveAt(idle.Count - 1);
            return latest;
        }
    }

    private void Keep(Loan loan)
    {
        lock (idle)
        {
            idle.Add(loan with { IdleSince = Stopwatch.GetTimestamp() });
            if (isWatching)
                return;
            isWatching = true;
        }
        _ = WatchAsync();
    }

    private async Task WatchAsync()
    {
        while (true)
        {
            await Task.Delay(LongestIdle / 2);
            ReturnIdleFor(LongestIdle);
            lock (idle)
                if (idle.Count == 0)
                {
                    isWatching = false;
                    return;
                }
        }
    }

    private void ReturnIdleFor(TimeSpan time)
    {
        List<Loan> due;
        lock (idle)
        {
            due = [.. idle.TakeWhile(loan => Stopwatch.GetElapsedTime(loan.IdleSince) >= time)];
            idle.RemoveRange(0, due.Count);
        }
        foreach (var loan in due)
            loan.Connection.Dispose();
    }

    // The times are Stopwatch timestamps.
    private readonly record struct Loan(NpgsqlConnection Connection, long OpenedAt, long IdleSince = 0);
}

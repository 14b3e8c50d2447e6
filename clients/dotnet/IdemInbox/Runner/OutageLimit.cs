using Npgsql;

namespace IdemInbox;

// Ends the waiting for the database in a runner that does not poll, whose host will not wait for ever.
// Thread-safe.
//
// Only an error of the database ends a call, so one that merely waits for a slot goes on. But any
// call's error ends all that are overdue, or each would wait for a silent server in its turn.
internal sealed class OutageLimit
{
    private readonly List<Call> calls = [];

    public static NpgsqlException Unavailable(string reason, Exception? cause = null) =>
        new($"The database is unavailable: {reason}", cause);

    // The work must wait with the token that it gets.
    public async Task RunAsync(Func<CancellationToken, Task> work, Func<bool> isOverdue, CancellationToken waiting)
    {
        var call = new Call(isOverdue, new());
        using var link = waiting.Register(call.Ending.Cancel);
        lock (calls)
            calls.Add(call);
        try
        {
            await work(call.Ending.Token);
        }
        catch (OperationCanceledException) when (call.Error is { } error && !waiting.IsCancellationRequested)
        {
            throw Unavailable(ConsumerLog.Explain(error), error);
        }
        finally
        {
            lock (calls)
                calls.Remove(call);
        }
    }

    public void NoteOutage(Exception error)
    {
        lock (calls)
            foreach (var call in calls.Where(call => call.IsOverdue()))
            {
                call.Error ??= error;
                _ = call.Ending.CancelAsync();
            }
    }

    // Ending is never disposed, because its callbacks may run after the call has ended.
    private sealed record Call(Func<bool> IsOverdue, CancellationTokenSource Ending)
    {
        public Exception? Error { get; set; }
    }
}

using System.Data;
using Npgsql;

namespace IdemInbox;

// One use of a connection under a time limit. The work reports its progress here from a task of its
// own, so that Transactions can give it up wherever it hangs.
internal sealed class TimedCall : IDisposable
{
    private static readonly TimeSpan TimeToReact = TimeSpan.FromSeconds(1);

    private readonly Lock gate = new();
    private readonly CancellationTokenSource limit, interrupt = new();
    private bool isConnectionHeld;
    private CommitTimer commit;

    public TimedCall(TimeSpan time, CancellationToken abort)
    {
        limit = CancellationTokenSource.CreateLinkedTokenSource(abort);
        limit.CancelAfter(time);
        Expired = limit.Token;
    }

    public CancellationToken Expired { get; }

    // The work has a token of its own, so that its callbacks cannot delay the waiting caller.
    public CancellationToken Token => interrupt.Token;

    // Null until the pool has lent one.
    public NpgsqlConnection? Connection { get; private set; }

    public bool HasRunHandler { get; private set; }

    public bool WasDisconnected { get; private set; }

    // The handler threw, and its connection is intact. The error may be another database's.
    public bool IsHandlerAtFault { get; set; }

    public bool IsCommitting { get; private set; }

    public bool MayHaveCancelledCommit => commit.HasRunOut;

    public void NoteConnection(NpgsqlConnection connection)
    {
        lock (gate)
        {
            Expired.ThrowIfCancellationRequested();
            (Connection, isConnectionHeld) = (connection, true);
        }
        connection.StateChange += OnClosed;
    }

    // The handler and the commit get a time limit of their own.
    public void BeforeHandler(TimeSpan time)
    {
        lock (gate)
        {
            Expired.ThrowIfCancellationRequested();
            limit.CancelAfter(time);
            HasRunHandler = true;
        }
    }

    public void BeforeCommit()
    {
        Expired.ThrowIfCancellationRequested();
        IsCommitting = true;
        commit = new(Connection!.CommandTimeout, Token);
    }

    // Once the call has expired, this answer is final.
    public bool IsConnecting()
    {
        lock (gate)
            return Connection == null;
    }

    // Cancels the work, so that its backend stops waiting, and disconnects it if that does not help.
    public async Task InterruptAsync(Task running)
    {
        // Npgsql sends its cancel request synchronously, which would starve the thread pool.
        _ = Task.Factory.StartNew(interrupt.Cancel, CancellationToken.None,
            TaskCreationOptions.LongRunning, TaskScheduler.Default);
        if (await running.EndsWithinAsync(TimeToReact))
            return;
        WasDisconnected = true;
        lock (gate)
            if (isConnectionHeld)
            {
                // The work may be giving it back just now, and nobody else must get it.
                NpgsqlInternals.ClearPoolOf(Connection!);
                NpgsqlInternals.Disconnect(Connection!);
            }
        await running.EndsWithinAsync(TimeToReact / 4);
    }

    // Work that was given up may still use its token, whose source holds no timer.
    public void Dispose()
    {
        limit.Dispose();
        Connection?.StateChange -= OnClosed;    // it may be kept open for the next call
    }

    // From here on, a pooled DbContext may open the same object for another caller.
    private void OnClosed(object sender, StateChangeEventArgs change)
    {
        Connection!.StateChange -= OnClosed;
        lock (gate)
            isConnectionHeld = false;
    }
}

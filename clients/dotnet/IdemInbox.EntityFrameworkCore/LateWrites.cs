using System.Data;
using Microsoft.EntityFrameworkCore;
using Npgsql;

namespace IdemInbox;

// Keeps a task that a failed try has left behind from using a context that the caller has kept. Its write would
// commit without the claim, and the retry would repeat it. The caller may go on using that context.
internal sealed class LateWrites
{
    private static readonly AsyncLocal<LateWrites?> OfTask = new();

    private volatile bool areRefused;

    // Every task that the work starts inherits this object.
    public async Task WatchAsync(Func<Task> work)
    {
        OfTask.Value = this;
        await work();
    }

    // The handlers are static, so that a context that lives long gets each only once.
    public void Refuse(DbContext context, NpgsqlConnection connection)
    {
        areRefused = true;
        connection.StateChange -= OnStateChange;
        connection.StateChange += OnStateChange;
        context.SavingChanges -= OnChange;
        context.SavingChanges += OnChange;
        try
        {
            context.ChangeTracker.Tracking -= OnChange;
            context.ChangeTracker.Tracking += OnChange;
        }
        catch (ObjectDisposedException)
        {
            // The work has disposed of it, and the try's own error is the one to report.
        }
    }

    private static void OnChange(object? sender, EventArgs change)
    {
        if (OfTask.Value is { areRefused: true })
            throw Refusal();
    }

    private static void OnStateChange(object sender, StateChangeEventArgs change)
    {
        if (change.CurrentState != ConnectionState.Open || OfTask.Value is not { areRefused: true })
            return;
        OutageGuard.UndoOpen((NpgsqlConnection)sender);
        throw Refusal();
    }

    private static InvalidOperationException Refusal() =>
        new("This task was started by a message's work that has failed, so it may no longer use that work's DbContext.");
}

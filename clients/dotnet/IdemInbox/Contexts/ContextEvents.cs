using System.Diagnostics;

namespace IdemInbox;

internal enum ContextEvent
{
    Tracking,
    Saving,
    WillWrite,      // a listener that throws prevents it
    WroteRows,
    WroteDirectly,
}

// Tells from EF Core's diagnostic events which contexts a handler uses, however it got them.
internal sealed class ContextEvents : IObserver<DiagnosticListener>, IObserver<KeyValuePair<string, object?>>
{
    private const string Tracking = $"{UntypedContext.EfCore}.ChangeTracking.StartedTracking";
    private const string Saving = $"{UntypedContext.EfCore}.Update.SaveChangesStarting";
    private const string Saved = $"{UntypedContext.EfCore}.Update.SaveChangesCompleted";
    private const string Executing = $"{UntypedContext.EfCore}.Database.Command.CommandExecuting";
    private const string Executed = $"{UntypedContext.EfCore}.Database.Command.CommandExecuted";

    private static readonly AsyncLocal<Listener?> Current = new();

    private static readonly Lazy<IDisposable> Subscription = new(() => DiagnosticListener.AllListeners.Subscribe(new ContextEvents()));

    // Call it at the start. A context that has found nobody listening to a command raises no such event for the next
    // second, in which a pool may lend it to a handler. So commands are also subscribed to outside handlers.
    public static void Subscribe() => _ = Subscription.Value;

    // It hears the rest of the calling async method, and what that starts.
    public static Listener Listen()
    {
        Subscribe();
        return Current.Value = new();
    }

    // For a method whose writes have a claim of their own, so that a handler that calls it does not repeat them.
    // Hides the rest of the calling async method from that handler's listener.
    public static void Hide() => Current.Value = null;

    // The handler's tasks may call notify concurrently. Those that outlive it are no longer observed.
    public static async Task ObserveAsync(Func<Task> handler, Action<UntypedContext, ContextEvent> notify)
    {
        var listener = Listen();
        listener.Notify = notify;
        try
        {
            await handler();
        }
        finally
        {
            listener.Notify = null;
        }
    }

    public void OnNext(DiagnosticListener value)
    {
        if (value.Name == UntypedContext.EfCore)
            value.Subscribe(this, name => name is Executing or Executed || (name is Tracking or Saving or Saved && Current.Value?.Notify != null));
    }

    public void OnNext(KeyValuePair<string, object?> value)
    {
        if (Current.Value?.Notify is not { } notify)
            return;
        ContextEvent? happened = value.Key switch
        {
            Tracking => ContextEvent.Tracking,
            Saving => ContextEvent.Saving,
            Saved when UntypedContext.WroteRows(value.Value!) => ContextEvent.WroteRows,
            Executing when UntypedContext.WillWrite(value.Value!) => ContextEvent.WillWrite,
            Executed when UntypedContext.WroteDirectly(value.Value!) => ContextEvent.WroteDirectly,
            _ => null,
        };
        if (happened != null)
            notify(UntypedContext.OfEvent(value.Value!), happened.Value);
    }

    public void OnCompleted()
    {
    }

    public void OnError(Exception error)
    {
    }

    internal sealed class Listener
    {
        public Action<UntypedContext, ContextEvent>? Notify { get; set; }
    }
}

using System.Collections.Concurrent;
using Microsoft.EntityFrameworkCore;
using Microsoft.Extensions.DependencyInjection;

namespace IdemInbox;

// Fails the try of a bus's handler that mistakes another DbContext for the one that commits with the claim.
internal sealed class OtherContexts(DbContext own, IServiceProvider scope)
{
    private static readonly ScopedContexts WithoutRegistrations = new(null);

    // Whether each one's last save has written nothing. What it then has left is the handler's affair, such as a row
    // whose unique violation the handler has caught.
    private readonly ConcurrentDictionary<UntypedContext, bool> others = [];
    private readonly bool isAllowed = InboxOfDbContext.OptionsOf(own)?.AllowUnsavedChanges == true;
    private volatile Exception? refusal;

    // A listener for ContextEvents. It refuses a write before that can commit by itself.
    public void Note(UntypedContext context, ContextEvent happened)
    {
        if (isAllowed || context.Instance == own)
            return;
        if (happened is ContextEvent.Saving or ContextEvent.WroteRows)
            others[context] = happened == ContextEvent.Saving && context.Changes().Any();
        else
            others.TryAdd(context, false);
        if (happened == ContextEvent.WillWrite && context.Type == own.GetType()
            && !((DbContext)context.Instance).WorksOn(own.Database.GetDbConnection()))
            throw refusal = new InvalidOperationException(
                $"The handler writes through {context.NameBeside(own.GetType())}, which a retry would repeat. {Remedy(context)}");
    }

    // After the handler, which may have caught the refusal. savedByBus: a context that the bus has yet to save.
    public void Check(object? savedByBus = null)
    {
        if (refusal != null)
            throw refusal;
        var scoped = others.IsEmpty ? null : scope.GetService<ScopedContexts>() ?? WithoutRegistrations;
        foreach (var (context, hasFailedToSave) in others)
            if (!hasFailedToSave && context.Instance != savedByBus
                && scoped!.DroppedStates(context, scope, own.ChangeTracker.Entries().Select(entry => entry.Entity)).Length > 0)
                throw new InvalidOperationException(
                    $"The handler left unsaved changes in {context.NameBeside(own.GetType())}. {Remedy(context)}");
    }

    private string Remedy(UntypedContext context) =>
        $"{context.RemedyBeside(own.GetType())} If this is intended, set IdemInboxOptions.AllowUnsavedChanges.";
}

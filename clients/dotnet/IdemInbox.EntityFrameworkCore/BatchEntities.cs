using Microsoft.EntityFrameworkCore;
using Microsoft.EntityFrameworkCore.ChangeTracking;
using Microsoft.EntityFrameworkCore.Infrastructure;
using Microsoft.EntityFrameworkCore.Update;

namespace IdemInbox;

// Gives each message of a batch an empty change tracker. Otherwise a query would return an entity
// as an earlier message loaded it, even after ExecuteUpdate() has changed its row.
//
// A scoped repository may still hold a detached entity, and "held.Count++" would then be lost.
// So these entities are watched, and the batch is refused if one changes or is tracked again.
internal sealed class BatchEntities : IDisposable
{
    // Comparing all entities after every message would take quadratic time.
    private const int RecentCount = 100;

    private readonly DbContext context;
    private readonly EntityOrigins origins;
    private readonly List<EntitySnapshot> detached = [];
    private readonly HashSet<object> mustStayDetached = new(ReferenceEqualityComparer.Instance);
    private string? trackedAgain;
    private bool isFirst = true;

    public BatchEntities(DbContext context, EntityOrigins origins)
    {
        (this.context, this.origins) = (context, origins);
        context.ChangeTracker.Tracked += OnTracked;
    }

    public void BeforeMessage()
    {
        if (isFirst)
        {
            isFirst = false;
            return;
        }
        RefuseIfHeld(detached.TakeLast(RecentCount));
        foreach (var tracked in context.GetService<IUpdateAdapterFactory>().Create().Entries)
        {
            var entry = tracked.ToEntityEntry();
            detached.Add(new(entry.Metadata, entry.Entity));
            // Every message may attach the same constant, or use it as an owned value.
            if (!entry.Metadata.IsOwned() && (origins.WasQueried(entry) || origins.WasAdded(entry)))
                mustStayDetached.Add(entry.Entity);
        }
        context.ChangeTracker.Clear();
    }

    // Call it after the last message, or one that has failed.
    public void RefuseIfHeld() => RefuseIfHeld(detached);

    public void Dispose() => context.ChangeTracker.Tracked -= OnTracked;

    private void RefuseIfHeld(IEnumerable<EntitySnapshot> snapshots)
    {
        var held = trackedAgain ?? snapshots.FirstOrDefault(snapshot => snapshot.HasChanged())?.TypeName;
        if (held != null)
            throw new BatchRefusedException($"its handler holds an entity of type {held} between messages");
    }

    private void OnTracked(object? sender, EntityTrackedEventArgs arguments)
    {
        if (mustStayDetached.Contains(arguments.Entry.Entity))
            trackedAgain = arguments.Entry.Metadata.DisplayName();
    }
}

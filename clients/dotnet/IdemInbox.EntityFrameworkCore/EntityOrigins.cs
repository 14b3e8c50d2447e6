using System.Runtime.CompilerServices;
using Microsoft.EntityFrameworkCore;
using Microsoft.EntityFrameworkCore.ChangeTracking;

namespace IdemInbox;

// Tells the entities that a query has loaded from those that a handler has added or attached.
internal sealed class EntityOrigins : IDisposable
{
    // The first state of each entity that no query has loaded.
    // Weak, so that a handler can still free memory with ChangeTracker.Clear().
    private readonly ConditionalWeakTable<object, object> attached = [];

    public EntityOrigins(DbContext context)
    {
        Context = context;
        context.ChangeTracker.Tracked += OnTracked;
    }

    public DbContext Context { get; }

    public bool WasQueried(EntityEntry entry) => !attached.TryGetValue(entry.Entity, out _);

    public bool WasAdded(EntityEntry entry) =>
        attached.TryGetValue(entry.Entity, out var state) && state is EntityState.Added;

    public void Dispose() => Context.ChangeTracker.Tracked -= OnTracked;

    private void OnTracked(object? sender, EntityTrackedEventArgs arguments)
    {
        if (!arguments.FromQuery)
            attached.TryAdd(arguments.Entry.Entity, arguments.Entry.State);
    }
}

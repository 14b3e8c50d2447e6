using System.Collections;
using Microsoft.EntityFrameworkCore;
using Microsoft.EntityFrameworkCore.ChangeTracking;
using Microsoft.EntityFrameworkCore.Infrastructure;
using Microsoft.EntityFrameworkCore.Metadata;
using Microsoft.EntityFrameworkCore.Update;

namespace IdemInbox;

// Watches a handler's saves, and applies UnsavedChanges to what it leaves in its context.
internal sealed class HandlerChanges : IDisposable
{
    private readonly DbContext context;
    private readonly UnsavedChanges policy;
    private readonly AbandonedChanges failed;
    private readonly HashSet<object> collections = new(ReferenceEqualityComparer.Instance);
    private DirectWrites? directWrites;
    private Increments? increments;
    private bool tried, saving, written;

    public HandlerChanges(DbContext context, UnsavedChanges policy)
    {
        (this.context, this.policy, failed) = (context, policy, new(context));
        if (!IsAutomatic)
            return;
        context.SavingChanges += OnSaving;
        context.SavedChanges += OnSaved;
        context.SaveChangesFailed += OnFailed;
        context.ChangeTracker.Tracked += OnTracked;
    }

    // The entity types with changes that are not saved.
    public SortedSet<string> Dropped { get; } = new(StringComparer.Ordinal);

    // The entity types with assignments that Auto saves.
    public SortedSet<string> Assigned { get; } = new(StringComparer.Ordinal);

    private bool IsAutomatic => policy is UnsavedChanges.Auto or UnsavedChanges.AutoByRow;

    // Call it in the request's transaction, before the handler.
    public async Task BeginAsync(CancellationToken cancellation)
    {
        if (policy == UnsavedChanges.Auto)
            increments = new(context);
        if (IsAutomatic)
            directWrites = await DirectWrites.WatchAsync(context, cancellation);
    }

    // Call it once the handler has returned. It takes out of the context what must not be saved.
    public async Task<bool> MustSaveAsync(CancellationToken cancellation)
    {
        Dispose();
        if (policy == UnsavedChanges.Discard)
        {
            context.ChangeTracker.Entries().Where(entry => entry.State != EntityState.Unchanged).ToList().ForEach(Drop);
            return false;
        }
        if (!IsAutomatic)
            return true;
        if (!tried)
        {
            // Saving a stale copy would undo the direct write, and those of concurrent requests.
            var rows = await directWrites!.FindAsync(Entries().FindAll(IsLoaded), cancellation);
            var stale = policy == UnsavedChanges.AutoByRow ? null
                : await StaleMembers.FindAsync(context, rows, increments!, cancellation);
            UndoAssignments(rows.Contains, stale);
            Assigned.UnionWith(
                Entries().Where(IsAssigned).Select(entry => entry.EntityType.DisplayName()));
            return true;
        }
        if (saving)
            failed.AbandonSince(null);      // an interceptor threw, which raises no event
        // ChangeTracker.Clear() leaves the entries' states as they were.
        var tracked = Entries().Select(entry => entry.ToEntityEntry().Entity).ToHashSet(ReferenceEqualityComparer.Instance);
        failed.Discard().Where(entry => !written && tracked.Contains(entry.Entity)).ToList().ForEach(Drop);
        UndoAssignments(_ => true);
        return context.ChangeTracker.HasChanges();
    }

    public void Dispose()
    {
        context.SavingChanges -= OnSaving;
        context.SavedChanges -= OnSaved;
        context.SaveChangesFailed -= OnFailed;
        context.ChangeTracker.Tracked -= OnTracked;
        increments?.Dispose();
    }

    private void OnSaving(object? sender, SavingChangesEventArgs arguments) => (tried, saving, written) = (true, true, false);

    private void OnSaved(object? sender, SavedChangesEventArgs arguments)
    {
        (saving, written) = (false, true);
        failed.Clear();
        if (!arguments.AcceptAllChangesOnSuccess)
            failed.AbandonSince(null);      // still tracked as changes, and must not be written twice
        Entries().ForEach(NoteCollections);
    }

    private void OnFailed(object? sender, SaveChangesFailedEventArgs arguments)
    {
        saving = false;
        failed.AbandonSince(null);
    }

    private void OnTracked(object? sender, EntityTrackedEventArgs arguments) => NoteCollections(arguments.Entry.Metadata, arguments.Entry.Entity);

    private void NoteCollections(IUpdateEntry entry) => NoteCollections(entry.EntityType, entry.ToEntityEntry().Entity);

    // A removal from one of these is a change. Replacing one is an assignment.
    private void NoteCollections(IEntityType type, object entity)
    {
        foreach (var navigation in NavigationsOf(type).Where(navigation => navigation.IsCollection))
            if (navigation.GetGetter().GetClrValue(entity) is { } collection)
                collections.Add(collection);
    }

    // Null for "only" stands for every member of the entries.
    private void UndoAssignments(Predicate<IUpdateEntry> applies, StaleMembers? only = null)
    {
        Func<IPropertyBase, bool> IsUndoneIn(IUpdateEntry entry) =>
            member => only?.Contains(entry, member) ?? true;

        // Keys and navigations come first, because change detection would act on them: "line.Order = null" deletes the line.
        var detects = context.ChangeTracker.AutoDetectChangesEnabled;
        context.ChangeTracker.AutoDetectChangesEnabled = false;
        var entries = Entries().FindAll(
            entry => IsLoaded(entry) && applies(entry) && !IsUpdated(entry));
        try
        {
            entries.FindAll(HasSnapshot).ForEach(entry => RestoreRelationships(entry, IsUndoneIn(entry)));
        }
        finally
        {
            context.ChangeTracker.AutoDetectChangesEnabled = detects;
        }
        if (detects)
            context.ChangeTracker.DetectChanges();
        foreach (var tracked in entries.Where(entry => entry.EntityState == EntityState.Modified))
        {
            var (entry, isUndone) = (tracked.ToEntityEntry(), IsUndoneIn(tracked));
            // A foreign key that has changed by now belongs to an addition or a removal.
            foreach (var member in entry.ModifiedMembers().Where(member => member.Metadata is not IProperty property || !property.IsForeignKey()))
            {
                if (!isUndone(member.Metadata))
                    continue;
                member.Revert();
                Drop(entry);
            }
        }
    }

    private void RestoreRelationships(IUpdateEntry tracked, Func<IPropertyBase, bool> isUndone)
    {
        var entry = tracked.ToEntityEntry();
        foreach (var key in entry.Properties.Where(property => property.Metadata.IsKey() || property.Metadata.IsForeignKey()))
            if (isUndone(key.Metadata) && !key.IsModified && !IsOriginal(key) && key.Metadata.FieldInfo is { } field)
            {
                field.SetValue(entry.Entity, key.OriginalValue);    // EF Core refuses to set a key
                Drop(entry);
            }
        foreach (var navigation in NavigationsOf(entry.Metadata).Where<INavigationBase>(isUndone))
        {
            var (before, now) = (tracked.GetRelationshipSnapshotValue(navigation), navigation.GetGetter().GetClrValue(entry.Entity));
            if (before == null || before == now || (navigation.IsCollection && !WasReplaced(before, now)))
                continue;
            entry.Navigation(navigation).CurrentValue = navigation.IsCollection ? Rebuild(navigation, before) : before;
            Drop(entry);
        }
    }

    private bool WasReplaced(object before, object? now) =>
        (now == null || !collections.Contains(now)) && Items(before).Except(Items(now), ReferenceEqualityComparer.Instance).Any();

    private static object Rebuild(INavigationBase navigation, object items)
    {
        var accessor = navigation.GetCollectionAccessor()!;
        var collection = accessor.Create();
        foreach (var item in Items(items))
            accessor.AddStandalone(collection, item);
        return collection;
    }

    private static bool IsLoaded(IUpdateEntry entry) =>
        entry.EntityState is EntityState.Unchanged or EntityState.Modified;

    // An owned entity that was replaced shares its key with the new one.
    private static bool IsAssigned(IUpdateEntry entry) => entry.EntityState == EntityState.Modified
        ? !IsUpdated(entry) : entry.EntityType.IsOwned() && entry.SharedIdentityEntry != null;

    // Update() also marks the properties that have not changed, which change detection never does.
    private static bool IsUpdated(IUpdateEntry entry) =>
        entry.EntityState == EntityState.Modified && HasSnapshot(entry)
        && entry.ToEntityEntry().AllProperties().Any(property => property.IsModified && IsOriginal(property));

    // An entity that announces its changes need not keep its original values.
    private static bool HasSnapshot(IUpdateEntry entry) => entry.EntityType.GetChangeTrackingStrategy() == ChangeTrackingStrategy.Snapshot;

    private static bool IsOriginal(PropertyEntry property) =>
        property.Metadata.GetValueComparer().Equals(property.CurrentValue, property.OriginalValue);

    private static IEnumerable<object> Items(object? collection) => (collection as IEnumerable)?.Cast<object>() ?? [];

    private static IEnumerable<INavigationBase> NavigationsOf(IEntityType type) =>
        type.GetNavigations().Concat<INavigationBase>(type.GetSkipNavigations()).Where(navigation => !navigation.IsShadowProperty());

    // Unlike ChangeTracker.Entries(), this detects no changes, and shows what each navigation held when they were last detected.
    private List<IUpdateEntry> Entries() => [.. context.GetService<IUpdateAdapterFactory>().Create().Entries];

    private void Drop(EntityEntry entry) => Dropped.Add(entry.Metadata.DisplayName());
}

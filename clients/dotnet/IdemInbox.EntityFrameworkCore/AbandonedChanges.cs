using Microsoft.EntityFrameworkCore;
using Microsoft.EntityFrameworkCore.ChangeTracking;
using Microsoft.EntityFrameworkCore.Metadata;

namespace IdemInbox;

// Changes that a handler gave up, and that the inbox must not save for it. EF Core keeps tracking them after a rollback,
// so that the handler can try again. They are therefore discarded only once the handler has returned.
internal sealed class AbandonedChanges(DbContext context)
{
    private readonly Stack<(Change Before, Change After)> abandoned = [];

    // By entity.
    public Dictionary<object, Change> Pending() => context.ChangeTracker.Entries()
        .Where(entry => entry.State != EntityState.Unchanged)
        .ToDictionary(entry => entry.Entity, ChangeOf, ReferenceEqualityComparer.Instance);

    // Abandons what has changed since Pending() returned this.
    public void AbandonSince(Dictionary<object, Change> before)
    {
        var pending = Pending();
        foreach (var (entity, change) in pending)
            abandoned.Push((before.GetValueOrDefault(entity) ?? new(change.Entry, EntityState.Unchanged, []), change));
        foreach (var (entity, change) in before)
            if (!pending.ContainsKey(entity))
                abandoned.Push((change, ChangeOf(change.Entry)));
    }

    public void Clear() => abandoned.Clear();

    // Returns how many entries lost a change. What the handler has changed again since then stays.
    public int Discard()
    {
        var discarded = 0;
        while (abandoned.TryPop(out var next))
            if (next.After.Entry.State == next.After.State && Undo(next.After.Entry, next.Before, next.After))
                discarded++;
        return discarded;
    }

    private static bool Undo(EntityEntry entry, Change before, Change after)
    {
        switch (before.State, after.State)
        {
            case (_, EntityState.Unchanged) or (EntityState.Deleted, _):
                return false;
            case (EntityState.Unchanged, EntityState.Added):
                entry.State = EntityState.Detached;
                return true;
            case (_, EntityState.Deleted or EntityState.Detached):
                entry.State = before.State == EntityState.Added ? EntityState.Added : EntityState.Unchanged;
                foreach (var (member, value) in before.Values)
                    if (member is IProperty property && !property.IsKey())
                        entry.Property(property).CurrentValue = value;
                return true;
        }
        var undone = MembersOf(entry).FindAll(member => Holds(after, member) && !Holds(before, member));
        foreach (var member in undone)
            if (before.Values.TryGetValue(member.Metadata, out var value))
                member.CurrentValue = value;
            else
                member.Revert();
        return undone.Count > 0;
    }

    // A complex collection has no comparer, so it counts as one change however often it is modified.
    private static bool Holds(Change change, MemberEntry member) => change.Values.TryGetValue(member.Metadata, out var value)
        && (member.Metadata is not IProperty property || property.GetValueComparer().Equals(value, member.CurrentValue));

    private static Change ChangeOf(EntityEntry entry) => new(entry, entry.State, MembersOf(entry).ToDictionary(
        member => member.Metadata, member => (member.Metadata as IProperty)?.GetValueComparer().Snapshot(member.CurrentValue)));

    private static List<MemberEntry> MembersOf(EntityEntry entry) =>
        entry.State == EntityState.Added ? [.. entry.AllProperties()] : entry.ModifiedMembers();

    internal sealed record Change(EntityEntry Entry, EntityState State, Dictionary<IPropertyBase, object?> Values);
}

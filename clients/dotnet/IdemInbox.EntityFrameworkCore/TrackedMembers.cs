using Microsoft.EntityFrameworkCore.ChangeTracking;

namespace IdemInbox;

// An entity's columns, as the change tracker sees them.
internal static class TrackedMembers
{
    // Includes those of complex types.
    public static IEnumerable<PropertyEntry> AllProperties(this EntityEntry entry) => entry.Metadata.GetFlattenedProperties().Select(entry.Property);

    public static List<MemberEntry> ModifiedMembers(this EntityEntry entry) =>
        [.. entry.AllProperties().Concat<MemberEntry>(entry.ComplexCollections).Where(member => member.IsModified)];

    public static void Revert(this MemberEntry member)
    {
        // EF Core restores the original value only of a simple property.
        if (member is ComplexCollectionEntry collection)
        {
            member.CurrentValue = member.EntityEntry.OriginalValues[collection.Metadata];
            member.EntityEntry.DetectChanges();
        }
        member.IsModified = false;
    }
}

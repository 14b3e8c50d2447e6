using System.Collections;
using Microsoft.EntityFrameworkCore.ChangeTracking;
using Microsoft.EntityFrameworkCore.Metadata;

namespace IdemInbox;

// An entity's columns, as the change tracker sees them.
internal static class TrackedMembers
{
    // Includes those of complex types.
    public static IEnumerable<PropertyEntry> AllProperties(this EntityEntry entry) => entry.Metadata.GetFlattenedProperties().Select(entry.Property);

    public static List<MemberEntry> ModifiedMembers(this EntityEntry entry) =>
        [.. entry.AllProperties().Concat<MemberEntry>(entry.ComplexCollections).Where(member => member.IsModified)];

    public static object? ValueIn(this IPropertyBase member, object? instance) =>
        instance == null ? null : member.GetGetter().GetClrValue(instance);

    // The objects in the value of a navigation or a complex property.
    public static List<object?> ItemsOf(this IPropertyBase member, object? value) =>
        value == null ? [] : member.IsCollection ? [.. ((IEnumerable)value).Cast<object?>()] : [value];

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

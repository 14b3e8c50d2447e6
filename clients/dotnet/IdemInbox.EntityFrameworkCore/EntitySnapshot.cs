using Microsoft.EntityFrameworkCore.ChangeTracking;
using Microsoft.EntityFrameworkCore.Metadata;

namespace IdemInbox;

// Detects changes to the mapped members of an entity that is no longer tracked.
internal sealed class EntitySnapshot(IEntityType type, object entity)
{
    private static readonly ValueComparer<int> Counts = new(favorStructuralComparisons: false);
    private static readonly ValueComparer<object> References =
        new((left, right) => left == right, _ => 0, instance => instance);

    private readonly object?[] original =
        [.. Flatten(type, entity).Select(each => each.Comparer.Snapshot(each.Value))];

    public string TypeName => type.DisplayName();

    public bool HasChanged() =>
        Flatten(type, entity).Zip(original, (now, then) => now.Comparer.Equals(now.Value, then)).Contains(false);

    // An order with two lines gives: its id, its total, 2, the first line, the second line. The count
    // comes first, so two such sequences are aligned up to their first difference.
    private static IEnumerable<(ValueComparer Comparer, object? Value)> Flatten(ITypeBase owner, object? instance)
    {
        foreach (var member in owner.GetMembers().Where(each => !each.IsShadowProperty()))
        {
            if (member is IProperty property)
                yield return (property.GetValueComparer(), property.ValueIn(instance));
            else if (member is INavigationBase or IComplexProperty)
            {
                var items = member.ItemsOf(member.ValueIn(instance));
                yield return (Counts, items.Count);
                // A related entity has a snapshot of its own.
                var parts = member is IComplexProperty complex
                    ? items.SelectMany(item => Flatten(complex.ComplexType, item))
                    : items.Select(item => ((ValueComparer)References, item));
                foreach (var part in parts)
                    yield return part;
            }
        }
    }
}

using System.Collections;
using System.Linq.Expressions;
using System.Reflection;
using System.Runtime.CompilerServices;
using System.Text.Json;
using Microsoft.EntityFrameworkCore;
using Microsoft.EntityFrameworkCore.Infrastructure;
using Microsoft.EntityFrameworkCore.Metadata;
using Microsoft.EntityFrameworkCore.Query;
using Microsoft.EntityFrameworkCore.Update;

namespace IdemInbox;

// Reads what the database holds for tracked entities, and compares values. Unlike
// GetDatabaseValues(), it needs one query for each type, not each entity, and includes owned JSON.
internal static class StoredValues
{
    private static readonly EqualityComparer<object?[]> SameKey = EqualityComparer<object?[]>.Create(
        StructuralComparisons.StructuralEqualityComparer.Equals,
        StructuralComparisons.StructuralEqualityComparer.GetHashCode);

    // Leaves out an entry whose row is not found. An entity in JSON is a value of its owner.
    public static async Task<Dictionary<IUpdateEntry, Dictionary<IPropertyBase, object?>>> ReadAsync(
        DbContext context, IEnumerable<IUpdateEntry> entries, CancellationToken cancellation)
    {
        var stored = new Dictionary<IUpdateEntry, Dictionary<IPropertyBase, object?>>();
        foreach (var ofType in entries.GroupBy(entry => entry.EntityType))
        {
            if (ofType.Key.IsMappedToJson())
                continue;
            var key = ofType.Key.FindPrimaryKey()!.Properties;
            var members = key.Union(MembersOf(ofType.Key)).ToList();
            var byKey = ofType.ToLookup(entry => [.. key.Select(entry.OriginalOf)], SameKey);
            foreach (var row in await Query(context, ofType, members).ToListAsync(cancellation))
                foreach (var entry in byKey[row[..key.Count]])
                    stored[entry] = members.Zip(row).ToDictionary();
        }
        return stored;
    }

    // The members whose values are in the type's own row or JSON object.
    public static IEnumerable<IPropertyBase> MembersOf(ITypeBase type) =>
    [
        .. type.GetProperties(), .. type.GetComplexProperties(),
        .. (type as IEntityType)?.GetNavigations().Where(navigation =>
            !navigation.IsOnDependent && navigation.TargetEntityType.IsMappedToJson()) ?? [],
    ];

    // Those that can be read from an object that is not tracked.
    public static List<IPropertyBase> PartsOf(ITypeBase type) =>
        [.. MembersOf(type).Where(part => !part.IsShadowProperty())];

    // An entity that announces its changes need not keep its original values.
    public static object? OriginalOf(this IUpdateEntry entry, IProperty property) =>
        entry.CanHaveOriginalValue(property)
            ? entry.GetOriginalValue(property) : entry.GetCurrentValue(property);

    // For a simple or a complex property.
    public static bool AreSame(IPropertyBase member, object? left, object? right)
    {
        if (member is IProperty property)
            return AreSameScalar(property, left, right);
        var parts = PartsOf(((IComplexProperty)member).ComplexType);
        var (lefts, rights) = (member.ItemsOf(left), member.ItemsOf(right));
        return lefts.Count == rights.Count && lefts.Zip(rights).All(pair => parts.TrueForAll(
            part => AreSame(part, part.ValueIn(pair.First), part.ValueIn(pair.Second))));
    }

    // The comparer of a converted or serialized class often compares only references.
    private static bool AreSameScalar(IProperty property, object? left, object? right)
    {
        if (left == null || right == null)
            return left == right;
        if (property.GetValueComparer().Equals(left, right))
            return true;
        var mapping = property.GetRelationalTypeMapping();
        if (mapping.Converter is { } converter)
            return StructuralComparisons.StructuralEqualityComparer.Equals(
                converter.ConvertToProvider(left), converter.ConvertToProvider(right));
        return mapping.StoreType is "json" or "jsonb" && AreSameJson(left, right);
    }

    // A value that cannot be compared counts as changed. The handler may have disposed of its
    // JsonDocument, and a class may need the data source's own serializer options.
    private static bool AreSameJson(object left, object right)
    {
        try
        {
            return JsonSerializer.Serialize(left) == JsonSerializer.Serialize(right);
        }
        catch (Exception error) when (error is InvalidOperationException or JsonException or NotSupportedException)
        {
            return false;
        }
    }

    // Builds Set<T>().Where(row => ids.Contains(row.Id)).Select(row => new object[] { row.Id, ... }).
    // Each part of a composite key has its own condition, so other rows may be returned as well.
    private static IQueryable<object?[]> Query(
        DbContext context, IGrouping<IEntityType, IUpdateEntry> entries, List<IPropertyBase> members)
    {
        var (type, provider) = (entries.Key, context.GetService<IAsyncQueryProvider>());
        var (query, row) = (AllOf(type, provider), Expression.Parameter(type.ClrType));
        foreach (var part in type.FindPrimaryKey()!.Properties)
        {
            var values = Array.CreateInstance(part.ClrType, entries.Count());
            foreach (var (index, entry) in entries.Index())
                values.SetValue(entry.OriginalOf(part), index);
            var contains = Expression.Call(typeof(Enumerable), nameof(Enumerable.Contains),
                [part.ClrType], AsParameter(values), Read(row, part));
            query = Call(nameof(Queryable.Where), query, Expression.Lambda(contains, row));
        }
        var columns = Expression.NewArrayInit(typeof(object),
            members.Select(member => Expression.Convert(Read(row, member), typeof(object))));
        query = Call(nameof(Queryable.Select), query, Expression.Lambda(columns, row), columns.Type);
        return provider.CreateQuery<object?[]>(query).AsNoTracking().IgnoreQueryFilters();
    }

    // Owned entities can be queried only through their owners.
    private static Expression AllOf(IEntityType type, IAsyncQueryProvider provider)
    {
        if (type.FindOwnership()?.PrincipalToDependent is not { } navigation)
            return new EntityQueryRootExpression(provider, type);
        var owner = Expression.Parameter(navigation.DeclaringEntityType.ClrType);
        var (method, result) = navigation.IsCollection
            ? (nameof(Queryable.SelectMany), typeof(IEnumerable<>).MakeGenericType(type.ClrType))
            : (nameof(Queryable.Select), type.ClrType);
        var selector = Expression.Lambda(
            Expression.GetFuncType(owner.Type, result), Read(owner, navigation), owner);
        return Call(method, AllOf(navigation.DeclaringEntityType, provider), selector, type.ClrType);
    }

    private static MethodCallExpression Call(
        string method, Expression source, LambdaExpression lambda, params Type[] result) =>
        Expression.Call(typeof(Queryable), method, [lambda.Parameters[0].Type, .. result],
            source, Expression.Quote(lambda));

    // EF.Property() reaches shadow properties, but cannot project every complex one.
    private static Expression Read(Expression row, IPropertyBase member) => member is IComplexProperty
        ? Expression.MakeMemberAccess(row, member.PropertyInfo ?? (MemberInfo)member.FieldInfo!)
        : Expression.Call(typeof(EF), nameof(EF.Property), [member.ClrType],
            row, Expression.Constant(member.Name));

    // With a constant, EF Core would compile the query again each time.
    private static MemberExpression AsParameter(object value)
    {
        var box = Activator.CreateInstance(typeof(StrongBox<>).MakeGenericType(value.GetType()), [value]);
        return Expression.Field(Expression.Constant(box), nameof(StrongBox<>.Value));
    }
}

using System.Collections;
using System.Runtime.CompilerServices;
using Microsoft.EntityFrameworkCore;
using Microsoft.EntityFrameworkCore.ChangeTracking;

namespace IdemInbox;

// EF Core throws DbUpdateConcurrencyException whenever a save does not find its row. A handler that
// lost a race expects version 7, and then version 8, so repeating the transaction helps. One that
// takes the version from its message expects the same again. Then the row decides: an earlier
// message may still bring it to that version, unless it is missing or already past it.
internal static class OptimisticErrors
{
    private static readonly ConditionalWeakTable<ConsumedMessage, object?[]> LastExpected = [];

    // Notes on the error whether it is a lost race, unless its entries do not tell.
    public static async Task DiagnoseAsync(
        DbUpdateConcurrencyException error, ConsumedMessage message, EntityOrigins origins,
        CancellationToken cancellation)
    {
        if (error.Entries is not [var first, ..] || first.Context != origins.Context)
            return;
        object?[] expected = [.. error.Entries.SelectMany(entry => Expectation(entry, origins))];
        LastExpected.TryGetValue(message, out var last);
        LastExpected.AddOrUpdate(message, expected);
        error.SetLostRace(expected.Length > 0
            && (!StructuralComparisons.StructuralEqualityComparer.Equals(expected, last)
                || await MayReachVersionAsync(error.Entries, cancellation)));
    }

    // The entries share one row, as an entity does with those that it owns.
    private static async Task<bool> MayReachVersionAsync(
        IEnumerable<EntityEntry> entries, CancellationToken cancellation)
    {
        if (entries.Where(each => Versions(each).Any()).MinBy(each => each.Metadata.IsOwned()) is not { } entry)
            return false;
        try
        {
            return await entry.GetDatabaseValuesAsync(cancellation) is { } row
                && !Versions(entry).Any(version => IsPast(row[version.Metadata], version.OriginalValue));
        }
        catch (Exception) when (!cancellation.IsCancellationRequested)
        {
            return true;    // the row cannot be read, and the handler's error is the one to report
        }
    }

    private static IEnumerable<PropertyEntry> Versions(EntityEntry entry) =>
        entry.AllProperties().Where(property => property.Metadata.IsConcurrencyToken);

    // Other tokens, such as a Guid or a status, have no order.
    private static bool IsPast(object? stored, object? expected) =>
        stored is short or int or uint or long or ulong or DateTime or DateTimeOffset
        && Comparer.Default.Compare(stored, expected) > 0;

    // A key counts only if it came from the database, since a handler may generate one for each run.
    private static IEnumerable<object?> Expectation(EntityEntry entry, EntityOrigins origins) =>
        entry.AllProperties()
            .Where(property => property.Metadata.IsConcurrencyToken
                || (property.Metadata.IsPrimaryKey() && origins.WasQueried(entry)))
            .Select(property => property.OriginalValue);
}

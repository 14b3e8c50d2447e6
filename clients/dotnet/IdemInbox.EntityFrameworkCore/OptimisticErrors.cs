using System.Collections;
using System.Runtime.CompilerServices;
using Microsoft.EntityFrameworkCore;
using Microsoft.EntityFrameworkCore.ChangeTracking;

namespace IdemInbox;

// EF Core throws DbUpdateConcurrencyException whenever a save does not find its row. Repeating the
// transaction helps only if the handler then reads something else. One that lost a race expects
// version 7, and then version 8. One that takes the version from its message, or whose row is
// gone, expects the same again.
internal static class OptimisticErrors
{
    private static readonly ConditionalWeakTable<ConsumedMessage, object?[]> LastExpected = [];

    // Notes on the error whether it is a lost race, unless its entries do not tell.
    public static void Diagnose(
        DbUpdateConcurrencyException error, ConsumedMessage message, EntityOrigins origins)
    {
        if (error.Entries is not [var first, ..] || first.Context != origins.Context)
            return;
        object?[] expected = [.. error.Entries.SelectMany(entry => Expectation(entry, origins))];
        LastExpected.TryGetValue(message, out var last);
        LastExpected.AddOrUpdate(message, expected);
        error.SetLostRace(expected.Length > 0
            && !StructuralComparisons.StructuralEqualityComparer.Equals(expected, last));
    }

    // A key counts only if it came from the database, since a handler may generate one for each run.
    private static IEnumerable<object?> Expectation(EntityEntry entry, EntityOrigins origins) =>
        entry.AllProperties()
            .Where(property => property.Metadata.IsConcurrencyToken
                || (property.Metadata.IsPrimaryKey() && origins.WasQueried(entry)))
            .Select(property => property.OriginalValue);
}

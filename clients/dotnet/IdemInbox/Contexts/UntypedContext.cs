using System.Collections;
using System.Data.Common;
using System.Diagnostics.CodeAnalysis;
using System.Text.RegularExpressions;

namespace IdemInbox;

// A DbContext. This package does not reference EF Core, so it reads public members by their names.
[UnconditionalSuppressMessage("Trimming", "IL2026", Justification = "Only reached with EF Core, which does not support trimming.")]
[UnconditionalSuppressMessage("Trimming", "IL2075", Justification = "Only reached with EF Core, which does not support trimming.")]
internal readonly partial record struct UntypedContext(object Instance)
{
    public const string EfCore = "Microsoft.EntityFrameworkCore";

    public Type Type => Instance.GetType();

    public static UntypedContext OfEvent(object data) =>
        new(Read(data.GetType().GetProperty("EntityEntry")?.GetValue(data) ?? data, "Context"));

    public static bool WroteRows(object saveEvent) => Read(saveEvent, "EntitiesSavedCount") is > 0;

    // ExecuteUpdate(), ExecuteDelete() and ExecuteSql() return a number of rows. Where there is none,
    // as with CALL or SqlQuery("UPDATE ... RETURNING"), only the handler's SQL can tell.
    public static bool WroteDirectly(object commandEvent)
    {
        if (Read(commandEvent, "Context") == null)
            return false;
        if ($"{Read(commandEvent, "ExecuteMethod")}" == "ExecuteNonQuery" && Read(commandEvent, "Result") is int rows and >= 0)
            return rows > 0;
        return SourceOf(commandEvent) is "ExecuteSqlRaw" or "FromSqlQuery" && HasWritingSql(commandEvent);
    }

    public static bool WillWrite(object commandEvent) => Read(commandEvent, "Context") != null
        && SourceOf(commandEvent) is not ("LinqQuery" or "ValueGenerator") && HasWritingSql(commandEvent);

    public IEnumerable<(object Entity, string State)> Entries()
    {
        var tracker = Read(Instance, "ChangeTracker");
        var entries = (IEnumerable)tracker.GetType().GetMethod("Entries", 0, [])!.Invoke(tracker, null)!;
        return entries.Cast<object>().Select(entry => (Read(entry, "Entity"), $"{Read(entry, "State")}"));
    }

    public IEnumerable<(object Entity, string State)> Changes() =>
        Entries().Where(entry => entry.State != "Unchanged");

    // AddDbContext() builds options in each scope, and they remember it. Throws if the context is disposed.
    public bool HasOptionsFrom(IServiceProvider scope)
    {
        var infrastructure = Type.GetInterface("IInfrastructure`1")!;
        var services = (IServiceProvider)infrastructure.GetProperty("Instance")!.GetValue(Instance)!;
        var options = services.GetService(
            infrastructure.Assembly.GetType($"{EfCore}.Infrastructure.IDbContextOptions")!)!;
        return ((IEnumerable<object>)Read(options, "Extensions")).Any(extension =>
            extension.GetType().GetProperty("ApplicationServiceProvider")?.GetValue(extension) == scope);
    }

    [GeneratedRegex(@"^\s*CALL\b|\b(INSERT\s+INTO|UPDATE\b.+\bSET|DELETE\s+FROM|MERGE\s+INTO)\b",
        RegexOptions.IgnoreCase | RegexOptions.Singleline | RegexOptions.CultureInvariant)]
    private static partial Regex WritingSql();

    private static string SourceOf(object commandEvent) => $"{Read(commandEvent, "CommandSource")}";

    private static bool HasWritingSql(object commandEvent) => WritingSql().IsMatch(((DbCommand)Read(commandEvent, "Command")).CommandText);

    private static object Read(object owner, string name) =>
        owner.GetType().GetProperty(name)!.GetValue(owner)!;
}

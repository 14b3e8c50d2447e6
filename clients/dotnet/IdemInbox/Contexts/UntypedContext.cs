using System.Collections;

namespace IdemInbox;

// A DbContext. This package does not reference EF Core, so it reads public members by their names.
internal readonly record struct UntypedContext(object Instance)
{
    public const string EfCore = "Microsoft.EntityFrameworkCore";

    public Type Type => Instance.GetType();

    public static UntypedContext OfEvent(object data) =>
        new(Read(data.GetType().GetProperty("EntityEntry")?.GetValue(data) ?? data, "Context"));

    public static bool WroteRows(object saveEvent) => Read(saveEvent, "EntitiesSavedCount") is > 0;

    // ExecuteUpdate(), ExecuteDelete() and ExecuteSql() return a number of rows.
    public static bool WroteDirectly(object commandEvent) =>
        Read(commandEvent, "Result") is > 0 && $"{Read(commandEvent, "ExecuteMethod")}" == "ExecuteNonQuery"
        && Read(commandEvent, "Context") != null;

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

    private static object Read(object owner, string name) =>
        owner.GetType().GetProperty(name)!.GetValue(owner)!;
}

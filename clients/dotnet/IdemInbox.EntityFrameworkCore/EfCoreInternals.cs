using System.Collections.Concurrent;
using System.Reflection;
using Microsoft.EntityFrameworkCore;
using Microsoft.EntityFrameworkCore.Infrastructure;
using Microsoft.EntityFrameworkCore.Storage;
using Microsoft.Extensions.Logging;

namespace IdemInbox;

// The private fields of EF Core's transactions and of DbContext.Database.
internal static partial class EfCoreInternals
{
    private static readonly FieldInfo? Cached = typeof(DatabaseFacade)
        .GetFields(BindingFlags.Instance | BindingFlags.NonPublic)
        .FirstOrDefault(field => field.FieldType == typeof(IDatabaseFacadeDependencies));

    private static readonly FieldInfo? IsOwned =
        typeof(RelationalTransaction).GetField("_transactionOwned", BindingFlags.Instance | BindingFlags.NonPublic);

    private static readonly ConcurrentDictionary<string, bool> Reported = [];

    // EF Core then leaves Npgsql's transaction undisposed, like one that it has got from UseTransaction().
    public static void Disown(DbContext context, IDbContextTransaction transaction)
    {
        if (IsOwned == null)
            ReportUnsupported(context, "a task that outlives its handler can write through InboxWork.Transaction");
        else if (transaction is RelationalTransaction)
            IsOwned.SetValue(transaction, false);
    }

    public static IDatabaseFacadeDependencies DependenciesOf(DbContext context) =>
        ((IDatabaseFacadeDependenciesAccessor)context.Database).Dependencies;

    // EF Core refuses a second transaction before it calls any interceptor, and a context's services are
    // fixed when it is registered. So without UseIdemInboxSavepoints(), the only way to see
    // BeginTransaction() in time is to replace what DbContext.Database has cached.
    public static void ReplaceDependencies(DbContext context, object dependencies)
    {
        Cached?.SetValue(context.Database, dependencies);
        if (DependenciesOf(context) != dependencies)
            ReportUnsupported(context, "a routing slip's activity fails if it begins a transaction of its own");
    }

    public static void ReportUnsupported(DbContext context, string consequence)
    {
        if (Reported.TryAdd(consequence, true))
            LogUnsupported(context.GetService<ILoggerFactory>().CreateLogger(nameof(IdemInbox)), consequence);
    }

    [LoggerMessage(LogLevel.Error, "IdemInbox does not support this version of EF Core, so {Consequence}")]
    private static partial void LogUnsupported(ILogger log, string consequence);
}

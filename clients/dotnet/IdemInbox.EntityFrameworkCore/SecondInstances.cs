using System.Collections.Concurrent;
using System.Data.Common;
using Microsoft.EntityFrameworkCore;
using Microsoft.EntityFrameworkCore.Infrastructure;
using Microsoft.Extensions.Logging;

namespace IdemInbox;

// Warns, once in a process, if a bus's handler uses a second instance of the claim's context.
//
// It does not look for unsaved changes. Without the handler's scope, it cannot tell whether another
// thread is using that instance by the time the handler returns.
internal static partial class SecondInstances
{
    private static readonly ConcurrentDictionary<Type, bool> Warned = [];

    // Returns a listener for ContextEvents.
    public static Action<UntypedContext, ContextEvent> WarnerFor(DbContext own) => (other, _) =>
    {
        if (other.Instance != own && other.Type == own.GetType() && !Warned.ContainsKey(other.Type)
            && !((DbContext)other.Instance).WorksOn(own.Database.GetDbConnection()) && Warned.TryAdd(other.Type, true))
        {
            var log = own.GetService<ILoggerFactory>().CreateLogger(nameof(IdemInbox));
            LogSecondInstance(log, other.Type.Name);
        }
    };

    public static bool WorksOn(this DbContext context, DbConnection connection) =>
        context.Database.IsRelational() && context.Database.GetDbConnection() == connection;

    [LoggerMessage(LogLevel.Warning,
        "A handler uses a second instance of {Context}, which is not saved with the claim. Its unsaved changes are " +
        "lost, and a retry repeats those that it saves. Register the context as scoped, and any interface with " +
        "AddScoped<TInterface>(scope => scope.GetRequiredService<TContext>()).")]
    private static partial void LogSecondInstance(ILogger log, string context);
}

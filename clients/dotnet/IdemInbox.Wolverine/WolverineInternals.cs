using System.Data.Common;
using System.Reflection;
using Npgsql;
using Wolverine;
using Wolverine.Configuration;
using Wolverine.Persistence.Durability;
using Wolverine.Persistence.Sagas;
using Wolverine.Runtime;
using Wolverine.Runtime.Partitioning;

namespace IdemInbox;

// The members of Wolverine that are found by name. If a later version lacks a private one, the start fails.
// The others are public members of its optional database packages. If one of those is missing, the answer is null,
// and a try that sends or has a saga fails.
internal static class WolverineInternals
{
    private const BindingFlags Private = BindingFlags.Instance | BindingFlags.NonPublic;

    private static readonly Type? Outbox = Type.GetType("Wolverine.RDBMS.DatabaseEnvelopeTransaction, Wolverine.RDBMS");

    private static readonly Type? Sagas = Type.GetType("Wolverine.RDBMS.Sagas.DatabaseSagaStorage`2, Wolverine.RDBMS");

    private static readonly Type? Database =
        Type.GetType("Wolverine.RDBMS.MessageDatabase`1, Wolverine.RDBMS")?.MakeGenericType(typeof(NpgsqlConnection));

    private static readonly PropertyInfo? Rescheduled = typeof(MessageContext).GetProperty("HasRescheduledEnvelope", Private);

    private static readonly PropertyInfo? RequestedMode = typeof(Endpoint).GetProperty("ListenerRequestedMode", Private);

    public static void RequireVersion()
    {
        if (typeof(WolverineOptions).Assembly.GetName().Version is { Major: >= 7 } version)
            throw new NotSupportedException(
                $"IdemInbox does not support Wolverine {version.Major}, which moves every message with several handlers to " +
                "local queues, where they get every copy. Use Wolverine 6.");
        if (Rescheduled == null || RequestedMode == null)
            throw Unsupported();
    }

    // The envelope's ScheduledTime does not tell, because Wolverine clears it when it schedules in memory.
    public static bool HasRescheduled(MessageContext messages) => (bool)Rescheduled!.GetValue(messages)!;

    // Mode does not tell, because an application may also choose the default.
    public static bool HasChosenMode(Endpoint listener) => RequestedMode!.GetValue(listener) != null;

    // The field in which UseInterop() and the like leave their changes to an endpoint's mapper.
    public static FieldInfo CustomizationOf(Endpoint endpoint) =>
        endpoint.GetType().GetMethod("customizeMapping", Private)?.DeclaringType!.GetField("_customizeMapping", Private) ?? throw Unsupported();

    public static bool IsPartitionedLocally(Type message, WolverineOptions options)
    {
        object?[] arguments = [message, null];
        var find = typeof(MessagePartitioningRules).GetMethod("TryFindTopology", Private) ?? throw Unsupported();
        find.Invoke(options.MessagePartitioning, arguments);
        return arguments[1] is LocalPartitionedMessageTopology;
    }

    public static object? ContextOf(IEnvelopeTransaction? outbox) => Property(outbox, "DbContext");

    public static bool IsPlainTransaction(IEnvelopeTransaction? outbox) => Outbox?.IsInstanceOfType(outbox) == true;

    public static NpgsqlDataSource? DataSourceOf(IMessageStore store) =>
        DatabaseOf(store)?.GetProperty("DataSource")?.GetValue(store) as NpgsqlDataSource;

    // If it is marked already, this throws an exception at which Wolverine discards the message.
    public static Task MarkHandledAsync(
        DbTransaction transaction, IMessageStore store, Envelope envelope, DateTimeOffset keepUntil, CancellationToken cancellation) =>
        (Task)(DatabaseOf(store)?.GetMethod("MarkIncomingEnvelopeAsHandledInTransactionAsync") ?? throw Unsupported())
            .Invoke(store, [transaction.Connection, transaction, envelope, keepUntil, cancellation])!;

    public static IEnvelopeTransaction? OutboxIn(DbTransaction transaction, IMessageStore store) =>
        Outbox == null ? null : Activator.CreateInstance(Outbox, store, transaction) as IEnvelopeTransaction;

    public static ISagaStorage<TId, TSaga>? SagasIn<TId, TSaga>(DbTransaction transaction, IMessageStore store) where TSaga : Saga
    {
        if (Sagas == null || Database?.IsInstanceOfType(store) != true)
            return null;
        var table = Database.GetMethod("SagaSchemaFor", 2, [])?.MakeGenericMethod(typeof(TSaga), typeof(TId)).Invoke(store, null);
        return table == null ? null : Activator.CreateInstance(
            Sagas.MakeGenericType(typeof(TId), typeof(TSaga)), transaction.Connection, transaction, table) as ISagaStorage<TId, TSaga>;
    }

    private static Type? DatabaseOf(IMessageStore store) => store.GetType().GetInterface("IMessageDatabase");

    private static NotSupportedException Unsupported() =>
        new("IdemInbox does not support this version of Wolverine. Use the one that it depends on.");

    private static object? Property(object? owner, string name) => owner?.GetType().GetProperty(name)?.GetValue(owner);
}

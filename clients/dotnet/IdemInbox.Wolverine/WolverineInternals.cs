using System.Data.Common;
using Npgsql;
using Wolverine;
using Wolverine.Persistence.Durability;
using Wolverine.Persistence.Sagas;

namespace IdemInbox;

// Public members of Wolverine's database packages. Those are optional, so the members are found by name.
// If a later version lacks one, the answer is null. A try that sends or has a saga then fails.
internal static class WolverineInternals
{
    private static readonly Type? Outbox = Type.GetType("Wolverine.RDBMS.DatabaseEnvelopeTransaction, Wolverine.RDBMS");

    private static readonly Type? Sagas = Type.GetType("Wolverine.RDBMS.Sagas.DatabaseSagaStorage`2, Wolverine.RDBMS");

    private static readonly Type? Database =
        Type.GetType("Wolverine.RDBMS.MessageDatabase`1, Wolverine.RDBMS")?.MakeGenericType(typeof(NpgsqlConnection));

    public static object? ContextOf(IEnvelopeTransaction? outbox) => Property(outbox, "DbContext");

    public static bool IsPlainTransaction(IEnvelopeTransaction? outbox) => Outbox?.IsInstanceOfType(outbox) == true;

    public static NpgsqlDataSource? DataSourceOf(IMessageStore store) =>
        store.GetType().GetInterface("IMessageDatabase")?.GetProperty("DataSource")?.GetValue(store) as NpgsqlDataSource;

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

    private static object? Property(object? owner, string name) => owner?.GetType().GetProperty(name)?.GetValue(owner);
}

using System.Data.Common;
using Npgsql;
using Wolverine.Persistence.Durability;

namespace IdemInbox;

// Public members of Wolverine's database packages. Those are optional, so the members are found by name.
// If a later version lacks one, the answer is null. A try that sends then fails,
// and a foreign key to a saga's table is checked like any other.
internal static class WolverineInternals
{
    private static readonly Type? Outbox = Type.GetType("Wolverine.RDBMS.DatabaseEnvelopeTransaction, Wolverine.RDBMS");

    private static readonly Type? Database =
        Type.GetType("Wolverine.RDBMS.MessageDatabase`1, Wolverine.RDBMS")?.MakeGenericType(typeof(NpgsqlConnection));

    public static object? ContextOf(IEnvelopeTransaction? outbox) => Property(outbox, "DbContext");

    public static bool IsPlainTransaction(IEnvelopeTransaction? outbox) => Outbox?.IsInstanceOfType(outbox) == true;

    public static NpgsqlDataSource? DataSourceOf(IMessageStore store) =>
        store.GetType().GetInterface("IMessageDatabase")?.GetProperty("DataSource")?.GetValue(store) as NpgsqlDataSource;

    public static IEnvelopeTransaction? OutboxIn(DbTransaction transaction, IMessageStore store) =>
        Outbox == null ? null : Activator.CreateInstance(Outbox, store, transaction) as IEnvelopeTransaction;

    // The stores of all tenants have the same tables.
    public static (string Schema, string Name)? SagaTableIn(IMessageStore store, Type saga, Type id)
    {
        var main = store is MultiTenantedMessageStore tenants ? tenants.Main : store;
        if (Database?.IsInstanceOfType(main) != true)
            return null;
        var storage = Database.GetMethod("SagaSchemaFor", 2, [])?.MakeGenericMethod(saga, id).Invoke(main, null);
        var table = Property(Property(storage, "Table"), "Identifier");
        return (Property(table, "Schema"), Property(table, "Name")) is (string schema, string name) ? (schema, name) : null;
    }

    private static object? Property(object? owner, string name) => owner?.GetType().GetProperty(name)?.GetValue(owner);
}

using System.Data.Common;
using Npgsql;
using Wolverine.Persistence.Durability;

namespace IdemInbox;

// Public members of Wolverine's database packages. Those are optional, so the members are found by name.
// If a later version lacks one, the answer is null, and OutgoingEnvelopes warns of what a crash can do.
internal static class WolverineInternals
{
    private static readonly Type? Outbox = Type.GetType("Wolverine.RDBMS.DatabaseEnvelopeTransaction, Wolverine.RDBMS");

    public static object? ContextOf(IEnvelopeTransaction? outbox) =>
        outbox?.GetType().GetProperty("DbContext")?.GetValue(outbox);

    public static bool IsPlainTransaction(IEnvelopeTransaction? outbox) => Outbox?.IsInstanceOfType(outbox) == true;

    public static NpgsqlDataSource? DataSourceOf(IMessageStore store) =>
        store.GetType().GetInterface("IMessageDatabase")?.GetProperty("DataSource")?.GetValue(store) as NpgsqlDataSource;

    public static IEnvelopeTransaction? OutboxIn(DbTransaction transaction, IMessageStore store) =>
        Outbox == null ? null : Activator.CreateInstance(Outbox, store, transaction) as IEnvelopeTransaction;
}

using MassTransit;
using MassTransit.Middleware.InMemoryOutbox;
using Microsoft.EntityFrameworkCore;
using Npgsql;

namespace IdemInbox;

// The in-memory outbox does not see EF Core's retries, and would send the messages of every try.
// This keeps only those of the try that commits.
internal sealed class OutgoingMessages(ConsumeContext context, DbContext database)
{
    private readonly OutboxContext? outbox =
        context.TryGetPayload(out OutboxContext? found) && database.Database.CreateExecutionStrategy().RetriesOnFailure
            ? found : null;

    private object? lastTransaction;

    private NpgsqlConnection Connection => (NpgsqlConnection)database.Database.GetDbConnection();

    public async Task BeginTryAsync()
    {
        if (outbox == null)
            return;
        if (lastTransaction != null)
            await outbox.DiscardPendingActions();
        lastTransaction = await Connection.ScalarAsync("SELECT pg_current_xact_id()::text", [], context.CancellationToken);
    }

    // A retry found a duplicate. Either the last try committed and its reply was lost, or another copy won.
    public async Task DiscardIfRolledBackAsync()
    {
        if (outbox == null || lastTransaction == null)
            return;
        await database.Database.OpenConnectionAsync(context.CancellationToken);
        try
        {
            if (await Connection.ScalarAsync("SELECT pg_xact_status($1::xid8)",
                    [Sql.Value(lastTransaction)], context.CancellationToken) is not "committed")
                await outbox.DiscardPendingActions();
        }
        finally
        {
            await database.Database.CloseConnectionAsync();
        }
    }
}

using Npgsql;

namespace IdemInbox;

// Stores what a runner's handlers send, with prepared statements. Thread-safe.
//
// A handler may have entered a role that must not call the inbox; see Claimant. The search path does
// not matter here, since the runner knows the schema. So one statement goes back to the claim's role,
// and the send itself returns to the handler's.
internal sealed class HandlerSending(Service service)
{
    private const string EnterClaimsRole =
        $"SELECT set_config('idem_client.handler', current_setting('role'), true), set_config('role', {Claimant.Role}, true)";

    private volatile bool isUsed;

    private string Send => field ??= $"SELECT {Sql.Prefix(service.Inbox.Schema)}idem_send($1, $2, $3, $4, $5), " +
        "set_config('role', current_setting('idem_client.handler'), true)";

    // Before the handler, whose role may not even name the function. Returns whether they are prepared.
    public async ValueTask<bool> PrepareAsync(NpgsqlConnection connection, CancellationToken cancellation)
    {
        if (!isUsed)
            return false;
        await using var batch = Batch(
            connection, [Sql.Text(null), Sql.Bytes(null), Sql.Jsonb(null), Sql.Text(null), Sql.Text(null)]);
        return await service.Transactions.Preparation.TryPrepareAsync(batch, cancellation);
    }

    // The parameters are those of idem_send().
    public async Task<Guid> SendAsync(
        NpgsqlConnection connection, NpgsqlParameter[] parameters, bool isPrepared, CancellationToken cancellation)
    {
        isUsed = true;
        await using var batch = Batch(connection, parameters);
        if (isPrepared)     // this only finds the statements
            await batch.PrepareAsync(cancellation);
        await using var results = await batch.ExecuteReaderAsync(cancellation);
        await results.NextResultAsync(cancellation);
        var id = (Guid)await results.ReadValueAsync(cancellation);
        await results.DrainAsync(cancellation);
        return id;
    }

    private NpgsqlBatch Batch(NpgsqlConnection connection, NpgsqlParameter[] parameters) =>
        connection.CreateBatch().Add(EnterClaimsRole).Add(Send, parameters);
}

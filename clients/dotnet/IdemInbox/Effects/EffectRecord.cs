using System.Diagnostics;
using Npgsql;

namespace IdemInbox;

// The two-phase record of one outgoing message's effect, and this process's attempt at it.
internal sealed class EffectRecord(Service service, UnsentMessage message, TimeSpan lease, Action? beforeCall)
{
    private const int MaxSlowRenewals = 5;

    private readonly string prefix = Sql.Prefix(service.Inbox.Schema);
    private int? attempt;

    // The current lease began no earlier than this.
    private long leasedAt = Stopwatch.GetTimestamp();

    public string Id { get; } = $"effect:{message.IdempotencyKey}";

    public async Task<Outcome> BeginAsync()
    {
        var row = (string?[])await CallAsync(
            $"ARRAY[outcome::text, attempt::text] FROM {prefix}idem_begin($1, $2, NULL, $3)", lease);
        attempt = int.TryParse(row[1], out var number) ? number : null;
        return Sql.ToOutcome(row[0]);
    }

    // False if another process was faster.
    public async Task<bool> TakeOverAsync()
    {
        attempt = await CallAsync($"{prefix}idem_takeover($1, $2, $3)", lease) as int?;
        return attempt != null;
    }

    // A lease runs from its statement, so a commit that waits for the standby can use it up.
    // Another process could then take over, hear that nothing has happened, and act as well.
    public async Task RequireFreshLeaseAsync()
    {
        try
        {
            for (var renewals = 0; Stopwatch.GetElapsedTime(leasedAt) > lease / 3; renewals++)
            {
                if (renewals == MaxSlowRenewals)
                    throw new TimeoutException($"The database is too slow for a lease of {lease}.");
                await RenewAsync();
            }
        }
        catch (Exception error)
        {
            throw new RetryLaterException("The effect was not begun, for lack of a lease.", error);
        }
    }

    // An operator sees the record only once its lease has ended.
    public Task EndLeaseAsync() => ExtendAsync(TimeSpan.FromMilliseconds(1));

    // Runs one of the user's functions, which may block, and renews the lease until it ends.
    public async Task RunLeasedAsync(Func<Task> function)
    {
        var running = Task.Run(() =>
        {
            beforeCall?.Invoke();
            return function();
        });
        while (!await running.EndsWithinAsync(lease / 3))
        {
            try
            {
                await RenewAsync();
            }
            catch (Exception error)
            {
                service.Log.Report(RunnerEvent.LeaseNotRenewed, error, Id);
            }
        }
        await running;
    }

    public Task AbandonAsync() => SettleAsync($"{prefix}idem_abandon($1, $2, $3)", attempt);

    // Deletes the outgoing message in the same statement. False if the record has been taken away.
    public async Task<bool> CompleteAsync()
    {
        Guid[] sent = [message.Id];
        var call = $"{prefix}idem_complete($1, $2, attempt => $3), {prefix}idem_sent($4)";
        if (await SettleAsync(call, attempt, sent) is not { } refusal)
            return true;
        service.Log.Report(RunnerEvent.EffectOvertaken, refusal, Id);
        return false;
    }

    // Throws unless the record still belongs to this attempt.
    public async Task RenewAsync()
    {
        var asked = Stopwatch.GetTimestamp();
        await ExtendAsync(lease);
        leasedAt = asked;
    }

    private Task<object> ExtendAsync(TimeSpan time) =>
        CallAsync($"{prefix}idem_extend($1, $2, $3, $4)", time, attempt);

    // Only this process knows the result, so it outwaits an outage. Returns the error if an
    // operator or another process has taken the record away meanwhile.
    private Task<PostgresException?> SettleAsync(string call, params object?[] values) =>
        service.Lifetime.PersistAsync<PostgresException?>(async () =>
        {
            try
            {
                await CallAsync(call, values);
                return null;
            }
            catch (PostgresException error) when (error is
            {
                InvariantSeverity: "ERROR",     // a database that allows no connections says FATAL
                SqlState: PostgresErrorCodes.ObjectNotInPrerequisiteState or PostgresErrorCodes.NoDataFound,
            })
            {
                return error;
            }
        }, service.Lifetime.Aborting);

    // $1 and $2 are the record's id and the consumer.
    private Task<object> CallAsync(string call, params object?[] values) =>
        service.Transactions.CommitBatchAsync(
            batch => batch.Add($"SELECT {call}", [Sql.Text(Id), Sql.Text(service.Name), .. values.Select(Sql.Value)]),
            Sql.ReadValueAsync, CancellationToken.None);
}

namespace IdemInbox;

// Asks the database whether anything is left for RunDueAsync(). An empty take does not prove that.
internal static class DueCheck
{
    // Returns null if it has no answer.
    public static async Task<bool?> HasDueAsync(this Service service, bool withLetters, CancellationToken cancellation)
    {
        if (service.Options is { Polling: true, Host: not ServiceHost.OwnCall })
            return null;    // the next poll will find it
        var (prefix, options) = (Sql.Prefix(service.Inbox.Schema), service.Options);
        string[] effects = [.. options.Effects?.Keys ?? []];
        try
        {
            // As with the takes, the effects are one question, and the publisher's messages another.
            return await service.Transactions.CommitBatchAsync(
                batch => batch.Add($"""
                    SELECT {prefix}idem_has_due($1, $2, $3, $4, effects => true)
                        OR ($5 AND {prefix}idem_has_due($1, false, $3, excluded => $4))
                    """,
                    Sql.Text(service.Name), Sql.Value(withLetters), Sql.Interval(options.SweepAfter),
                    Sql.Value(effects), Sql.Value(options.Publisher != null)),
                async (results, token) => await results.ReadValueAsync(token) as bool?, cancellation);
        }
        catch (Exception error) when (options.Host != ServiceHost.OwnCall)
        {
            if (!cancellation.IsCancellationRequested)
                service.Log.Report(RunnerEvent.WaitingForDatabase, error);
            return null;
        }
    }
}

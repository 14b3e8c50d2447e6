using Npgsql;

namespace IdemInbox;

// The dispatcher's side of the database: one transaction records what has ended, and takes more, in one round trip.
internal sealed class LeaseStore(Service service)
{
    private readonly string prefix = Sql.Prefix(service.Inbox.Schema);
    private readonly string[] effects = [.. service.Options.Effects?.Keys ?? []];

    // The parameters $1 to $3 of the functions that end or renew leases.
    public static NpgsqlParameter[] Tries(string sender, IEnumerable<TryId> tries) =>
    [
        Sql.Text(sender), Sql.Value(tries.Select(each => each.Message).ToArray()),
        Sql.Value(tries.Select(each => each.Number).ToArray()),
    ];

    // Adds a statement that yields each try's fate (scheduled, parked or stale) and id. A report returns false both for
    // a stale try and for the schedule's last. The renewal tells them apart, and locks the message meanwhile.
    public static void AddReports(NpgsqlBatch batch, string prefix, string sender, List<FailedTry> failed) => batch.Add($$"""
        SELECT CASE WHEN {{prefix}}idem_unsent_renew($1, ARRAY[id], ARRAY[try], '1 min') = '{}' THEN 'stale'
            WHEN {{prefix}}idem_unsent_report($1, id, try, reason, retry, after) AND retry THEN 'scheduled'
            ELSE 'parked' END AS fate, id
        FROM unnest($2, $3, $4, $5, $6) f (id, try, reason, retry, after) ORDER BY id
        """,
        [
            .. Tries(sender, failed.Select(each => each.Try)),
            Sql.Value(failed.Select(each => each.Failure.Reason).ToArray()),
            Sql.Value(failed.Select(each => each.Failure.Retry).ToArray()),
            Sql.Value(failed.Select(each => each.Failure.After).ToArray()),
        ]);

    public Task<Answer> ExchangeAsync(Round round, CancellationToken cancellation) =>
        service.Transactions.CommitBatchAsync(
            batch => AddStatements(batch, round), (results, token) => ReadAsync(results, round, token), cancellation);

    private static async Task<Answer> ReadAsync(NpgsqlDataReader results, Round round, CancellationToken cancellation)
    {
        var answer = new Answer();
        answer.Lost.UnionWith(round.Renewing.Select(lease => lease.Stored.Id));
        do
        {
            // The first column tells the statements apart.
            switch (results.GetName(0))
            {
                case "renewed":
                    while (await results.ReadAsync(cancellation))
                        answer.Lost.Remove(results.GetGuid(0));
                    break;
                case "fate":
                    while (await results.ReadAsync(cancellation))
                        if (results.GetString(0) == "parked")
                            answer.Parked.Add(results.GetGuid(1));
                    break;
                case "id":
                    var taken = new List<Lease>();
                    while (await results.ReadAsync(cancellation))
                        taken.Add(ReadLease(results));
                    answer.Taken.Add(taken);
                    break;
                case "age":
                    answer.OldestUnsentSeconds = await results.ReadValueAsync(cancellation) as double?;
                    break;
            }
        }
        while (await results.NextResultAsync(cancellation));
        return answer;
    }

    private static Lease ReadLease(NpgsqlDataReader row) => new(UnsentMessage.ReadStored(row), row.GetInt32(5))
    {
        Failures = row.GetInt32(6),
        LatestError = row[7] as string,
        HasKey = row.GetBoolean(8),
        StoredAt = row.GetDateTime(9),
    };

    // Each statement locks its own messages in the order of their ids, as an operator's decisions do. Several
    // statements would break that order, and could deadlock with a decision.
    private void AddLocks(NpgsqlBatch batch, Round round)
    {
        IEnumerable<Guid>[] groups =
        [
            round.Confirmed, round.GivenBack.Select(each => each.Message),
            round.Failed.Select(each => each.Try.Message), round.Renewing.Select(lease => lease.Stored.Id),
        ];
        if (groups.Count(ids => ids.Any()) > 1)
            batch.Add($"SELECT {prefix}idem_unsent_renew($1, $2, $3, '0')",
                Tries(service.Name, groups.SelectMany(ids => ids).Select(id => new TryId(id, Hold.NoTry))));
    }

    private void AddStatements(NpgsqlBatch batch, Round round)
    {
        var sender = service.Name;
        AddLocks(batch, round);
        // Before the takes, so that they find the messages behind these.
        if (round.Confirmed.Count > 0)
            batch.Add($"SELECT {prefix}idem_sent($1)", Sql.Value(round.Confirmed.ToArray()));
        if (round.GivenBack.Count > 0)
            batch.Add($"SELECT {prefix}idem_unsent_release($1, $2, $3)", Tries(sender, round.GivenBack));
        if (round.Failed.Count > 0)
            AddReports(batch, prefix, sender, round.Failed);
        if (round.Renewing.Count > 0)
            batch.Add($"SELECT unnest({prefix}idem_unsent_renew($1, $2, $3, $4)) AS renewed",
                [.. Tries(sender, round.Renewing.Select(TryId.Of)), Sql.Interval(Lease.Length)]);
        foreach (var (limit, count) in round.Takes)
            batch.Add($"""
                SELECT {UnsentMessage.Columns}, try, failures, error, ordering_key IS NOT NULL, stored_at
                FROM {prefix}idem_unsent_lease($1, $2, $3, $4, $5,
                    {(limit.Effect == null ? "excluded => $6" : "destinations => $6, effects => true")})
                """,
                Sql.Text(sender), Sql.Value(count), Sql.Interval(service.Options.SweepAfter),
                Sql.Interval(Lease.Length), Sql.Bigint(limit.FreeBytes),
                Sql.Value(limit.Effect == null ? effects : [limit.Effect]));
        if (round.MeasuresAge)
            batch.Add($"SELECT date_part('epoch', {prefix}idem_unsent_age($1)) AS age", Sql.Text(sender));
    }
}

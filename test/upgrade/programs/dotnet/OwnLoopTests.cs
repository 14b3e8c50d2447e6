namespace Programs;

// InboxConsumer and ClaimOutbox, which share their letter store and their publishing with the runner.
public sealed class OwnLoopTests : ProgramBase
{
    [Fact]
    public async Task A_consumer_needs_one_connection_and_hands_over_the_callers_message()
    {
        await using var pool = Npgsql.NpgsqlDataSource.Create($"{ConnectionString};Maximum Pool Size=1");
        var (seen, published) = (new List<ConsumedMessage>(), 0);
        var consumer = new InboxConsumer(pool, Name, (work, cancellation) =>
        {
            seen.Add(work.Message);
            return seen.Count == 1 ? throw new TimeoutException() : work.Outbox.SendTextAsync("next", "", null, cancellation);
        }, Log.CreateLogger(""), new() { Pause = TimeSpan.Zero, Publisher = async (_, _) => published++ });

        var message = Message("1");
        Assert.Equal(Verdict.Retry, (await consumer.HandleAsync(message)).Verdict);
        Assert.Equal(Verdict.Ack, (await consumer.HandleAsync(message)).Verdict);
        Assert.Equal([message, message], seen);
        Assert.Equal((1, 0), (published, await consumer.SweepAsync(TimeSpan.Zero)));
    }

    [Fact]
    public async Task Marking_messages_joins_the_callers_transaction()
    {
        var claim = new Claim("1", Name);
        await Source.ProcessAsync(claim, own => new ClaimOutbox(own, claim).SendTextAsync("next", ""));
        await using var connection = await Source.OpenConnectionAsync();
        var outbox = new ClaimOutbox(connection, claim);
        var id = Assert.Single(await outbox.GetUnsentAsync()).Id;
        await using (await connection.BeginTransactionAsync())
        {
            Assert.True(await outbox.MarkFailedAsync(id, new InvalidMessageException()));
            await outbox.MarkSentAsync([id]);
        }
        Assert.Single(await outbox.GetUnsentAsync());

        await connection.CloseAsync();
        Assert.False(await outbox.MarkFailedAsync(id, new InvalidMessageException()));
    }
}

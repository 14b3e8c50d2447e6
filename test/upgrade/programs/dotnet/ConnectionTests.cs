using System.Collections.Concurrent;
using Npgsql;

namespace Programs;

// The pools and the roles that are enough for a runner.
public sealed class ConnectionTests : ProgramBase
{
    [Theory]
    [InlineData("Maximum Pool Size=3")]
    [InlineData("Pooling=false")]
    [InlineData("Multiplexing=true")]
    [InlineData("Max Auto Prepare=20;Auto Prepare Min Usages=1")]
    [InlineData("Command Timeout=0;Timeout=0")]
    [InlineData("Options=-c default_transaction_isolation=serializable")]
    public async Task A_runner_works_with(string settings)
    {
        await using var pool = NpgsqlDataSource.Create($"{ConnectionString};{settings}");
        await TakeEveryPathAsync(pool);
    }

    [Fact]
    public async Task Connections_go_back_with_their_own_settings()
    {
        await using var pool = NpgsqlDataSource.Create($"{ConnectionString};Maximum Pool Size=3;No Reset On Close=true");
        await TakeEveryPathAsync(pool);
        await using NpgsqlConnection first = pool.OpenConnection(), second = pool.OpenConnection(), third = pool.OpenConnection();
        foreach (var connection in new[] { first, second, third })
        {
            await using var changed = new NpgsqlCommand("SELECT name FROM pg_settings WHERE source = 'session'", connection);
            Assert.Null(await changed.ExecuteScalarAsync());
        }
    }

    [Fact]
    public async Task A_consumers_role_need_not_be_allowed_to_write_PLpgSQL()
    {
        await SqlAsync($"CREATE ROLE {Name} LOGIN; SELECT idem_grant('{Name}', 'consumer')");
        await SqlAsync("REVOKE USAGE ON LANGUAGE plpgsql FROM PUBLIC");
        try
        {
            await using var pool = NpgsqlDataSource.Create($"{ConnectionString};Username={Name}");
            await TakeEveryPathAsync(pool);
        }
        finally
        {
            await SqlAsync("GRANT USAGE ON LANGUAGE plpgsql TO PUBLIC");
        }
    }

    async Task TakeEveryPathAsync(NpgsqlDataSource pool)
    {
        var published = new ConcurrentBag<string>();
        await using var runner = new InboxRunner(pool, Name, async (work, cancellation) =>
        {
            if (work is { Message.Id: "fails", TryNumber: 1 })
                throw new RetryLaterException { After = TimeSpan.Zero };
            await work.Outbox.SendTextAsync("next", "", null, cancellation);
        }, Log.CreateLogger(""), new() { Publisher = async (message, _) => published.Add(message.IncomingId) });

        await runner.ReceiveAsync(Message("webhook")).WaitAsync(TimeToWait);
        ConsumedMessage[] deliveries =
            [Message("twice"), Message("twice"), Message(null), Message("fails"), new("again", []) { Redelivered = true }];
        foreach (var message in deliveries)
            await runner.HandleAsync(message).WaitAsync(TimeToWait);
        await UntilAsync(() => published.Count >= 4);
        Assert.Equal(["again", "fails", "twice", "webhook"], published.Order());
    }
}

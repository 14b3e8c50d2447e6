// What is particular to Npgsql's pools. The failovers are in clients/tests/contract.
using Dapper;
using IdemInbox;
using Npgsql;

namespace Packages;

public class RunnerConnectionTests(PortableEdition edition) : RunnerBase(edition)
{
    [Theory]
    [InlineData(false)]
    [InlineData(true)]
    public async Task A_closed_spare_does_not_take_the_only_primary_offline(bool isWrapped)
    {
        await using var hosts = new NpgsqlDataSourceBuilder(
            $"{Server.Name};Application Name={Name};Host Recheck Seconds=3600").BuildMultiHost();
        await using var runner = new InboxRunner(
            isWrapped ? hosts.WithTargetSession(TargetSessionAttributes.Primary) : hosts,
            Name, Reserves, this, new() { Interval = TimeSpan.FromHours(1) });
        await runner.HandleAsync(Order(1));
        await Until("""
            SELECT count(pg_terminate_backend(pid, 60000)) > 0
            FROM pg_stat_activity WHERE application_name = $consumer
            """);
        await runner.ReceiveAsync(Order(2));
        await UntilOrders(2);
        Assert.NotEmpty(Lines("discarded its connections"));
    }

    [Theory]
    [InlineData(PostgresErrorCodes.AdminShutdown)]
    [InlineData(PostgresErrorCodes.ReadOnlySqlTransaction)]
    public async Task An_error_of_another_database_leaves_the_pool_alone(string state)
    {
        await Runner(Throws(new PostgresException("", "", "", state))).HandleAsync(Order(1));
        Assert.Contains("will be retried", Assert.Single(Logged).Text);
    }

    [Theory]
    [InlineData(false)]
    [InlineData(true)]
    public async Task A_slow_handler_that_honors_its_token_leaves_the_pool_alone(bool waitsInSql)
    {
        await using var pool = NpgsqlDataSource.Create(Server.Name);
        await using var runner = new InboxRunner(pool, Name, (work, token) => waitsInSql
                ? new NpgsqlCommand("SELECT pg_sleep(600)", work.Connection).ExecuteNonQueryAsync(token)
                : Task.Delay(Patience, token),
            this, new() { TimeLimit = TimeSpan.FromMilliseconds(200) });
        await using var request = await pool.OpenConnectionAsync();
        var backend = request.ProcessID;
        await runner.HandleAsync(Order(1));
        await runner.StopAsync();
        await request.CloseAsync();

        var later = await Task.WhenAll(Enumerable.Range(0, 8).Select(_ => pool.OpenConnectionAsync().AsTask()));
        Assert.Contains(backend, later.Select(connection => connection.ProcessID));
        Array.ForEach(later, connection => connection.Dispose());
        Assert.Contains("passed its time limit", Assert.Single(Logged).Text);
    }

    [Fact]
    public async Task Neither_waiting_copies_nor_a_hung_sweep_keep_the_spare_connection()
    {
        await Ask("SELECT idem_claim('old', $consumer); SELECT idem_send('out', 'left over'); SELECT idem_complete()");
        var hanging = 0;
        Task Hang()
        {
            Interlocked.Increment(ref hanging);
            return Gate.Task;
        }

        var runner = Runner((_, _) => Hang(), options =>
        {
            (options.Slots, options.SweepAfter) = (1, TimeSpan.Zero);
            options.TimeLimit = options.PublishTimeout = TimeSpan.FromHours(1);
        }, "Command Timeout=0");
        var first = runner.HandleAsync(Order(1));
        runner.SetDefaultPublisher((_, _) => Hang());
        await Wait.UntilAsync(async () => hanging == 2);
        var copy = runner.HandleAsync(Order(1, redelivered: true));
        await runner.ReceiveAsync(Order(2)).WaitAsync(Patience);
        Assert.False(copy.IsCompleted);
        Gate.SetResult();
        await Task.WhenAll(first, copy);
    }
}

public class RunnerDiscardingWithNpgsql(PortableEdition edition) : RunnerDiscardingTests(edition, efCore: false);

public class RunnerDiscardingWithEfCore(PortableEdition edition) : RunnerDiscardingTests(edition, efCore: true);

public abstract class RunnerDiscardingTests(Edition edition, bool efCore) : RunnerBase(edition, efCore)
{
    [Fact]
    public async Task A_read_only_connection_is_ended_rather_than_returned_to_its_pool()
    {
        var backend = 0;
        var runner = Runner(async (work, token) =>
        {
            await Reserves(work, token);
            if (backend != 0)
                return;
            // Like a connection to the old primary after a switchover, it stays open and cannot write.
            backend = work.Connection.ProcessID;
            await work.Connection.ExecuteAsync("SET default_transaction_read_only = on");
        }, settings: "No Reset On Close=true");
        var orders = 0;
        await Wait.UntilAsync(async () =>
        {
            await runner.HandleAsync(Order(++orders)).WaitAsync(Patience);
            return Lines("discarded its connections").Length > 0;
        });
        await UntilOrders(orders);
        await Until($"SELECT NOT EXISTS (SELECT FROM pg_stat_activity WHERE pid = {backend})");
    }
}

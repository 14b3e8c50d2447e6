// How the runner starts, waits and logs. What all runners share is in clients/tests/contract.
using System.Security.Cryptography;
using IdemInbox;

namespace Packages;

public class RunnerPolicyOnExtension(ExtensionEdition edition) : RunnerPolicyTests(edition)
{
    [Theory]
    [MemberData(nameof(ErrorVector.Names), MemberType = typeof(ErrorVector))]
    public async Task A_nested_error_is_judged_as_in_the_other_packages(string name)
    {
        var (vector, tries) = (ErrorVector.Named(name), 0);
        await Runner(async (_, _) =>
        {
            if (++tries == 1)
                throw vector.Error;
        }).HandleAsync(Order(1));
        var state = vector.IsConflict ? "" : vector.Judgment == "invalid" ? "parked" : "retrying";
        Assert.Equal((state, vector.IsConflict ? 2 : 1), (await States(), tries));
        if (state == "retrying")
            Assert.InRange((double)(await Ask("""
                SELECT date_part('epoch', due_at - last_at)
                FROM idem_letter JOIN idem_consumer USING (consumer_id) WHERE name = $consumer
                """))! - (vector.After ?? 3600), -1, 600);
    }

    [Fact]
    public async Task Starting_counts_nothing()
    {
        await Runner(Reserves).HandleAsync(Order(1));
        Assert.Equal(("1", 0L), (await Orders(),
            await Ask("SELECT count(*) FROM idem_failing WHERE consumer = $consumer")));
        Assert.Equal(0L,
            await Ask("SELECT duplicate + rolled_back FROM idem_stats WHERE consumer = $consumer"));
    }

    [Fact]
    public async Task A_function_named_like_the_claim_is_not_a_second_inbox()
    {
        await Ask($"""
            CREATE SCHEMA "{Name}"; CREATE FUNCTION "{Name}".idem_claim() RETURNS int RETURN 1
            """);
        await Runner(Reserves).HandleAsync(Order(1));
        Assert.Equal("1", await Orders());
    }

    [Fact]
    public async Task A_body_too_large_for_jsonb_is_compared_as_bytes()
    {
        var body = new byte[1 << 28];
        Array.Fill(body, (byte)'1');
        await Runner(Reserves, options => options.Fingerprint = BodyComparison.Json).HandleAsync(new("1", body));
        Assert.Equal(SHA256.HashData(body)[..16], await Ask("SELECT fingerprint FROM idem_status('1', $consumer)"));
    }

    [Fact]
    public async Task What_cannot_heal_is_refused()
    {
        Assert.Throws<ArgumentException>(
            () => Runner(Reserves, options => options.TimeLimit = TimeSpan.Zero));
        Assert.Throws<ArgumentException>(() => Runner(Reserves, settings: "Maximum Pool Size=2"));
        Assert.Throws<ArgumentException>(() => Runner(Reserves, options => options.Slots = 99));
        Assert.Equal(4, Runner(Reserves, settings: "Maximum Pool Size=6").Slots);
        await Assert.ThrowsAsync<ArgumentException>(
            () => Runner(Reserves).HandleAsync(ConsumedMessage.AtPosition("s", 0, null, [])));

        async Task<string> Refusal(string? schema) =>
            (await Assert.ThrowsAnyAsync<InvalidOperationException>(
            () => Runner(Reserves, options => options.Schema = schema).StartAsync())).Message;
        Assert.Contains("no inbox in 'public'", await Refusal("public"));
        await Ask("CREATE SCHEMA old; CREATE FUNCTION old.idem_version() RETURNS text RETURN '1.15.0'");
        try
        {
            Assert.Contains("needs 3.0 or later", await Refusal("old"));
            Assert.Contains("set the option Schema", await Refusal(null));
            await Runner(Reserves, options => options.Schema = Edition.Schema, "Search Path='old, public'")
                .HandleAsync(Order(1));
            Assert.Equal("1", await Server.OrdersAsync(Name));
        }
        finally
        {
            await Ask("DROP SCHEMA old CASCADE");
        }
    }

    [Fact]
    public async Task A_webhook_gets_an_error_while_a_redelivery_waits_for_the_database()
    {
        var role = $"runner_{Guid.NewGuid():N}";
        await Ask($"CREATE ROLE {role} SUPERUSER LOGIN");
        var runner = Runner(Reserves, settings: $"Username={role};Pooling=false");
        await runner.StartAsync();
        await Ask($"ALTER ROLE {role} NOLOGIN");
        var redelivery = runner.HandleAsync(Order(1, redelivered: true));
        await Assert.ThrowsAsync<Npgsql.PostgresException>(() => runner.ReceiveAsync(Order(2)));
        await Ask($"ALTER ROLE {role} LOGIN");
        await redelivery;
        await UntilOrders(1);
    }
}

public class RunnerPolicyOnPortable(PortableEdition edition) : RunnerPolicyTests(edition);

public abstract class RunnerPolicyTests(Edition edition) : RunnerBase(edition)
{
    [Theory]
    [InlineData("ALTER ROLE {0} NOLOGIN", "ALTER ROLE {0} LOGIN", "not permitted to log in")]
    [InlineData("ALTER ROLE {0} SET default_transaction_read_only = on", "ALTER ROLE {0} RESET ALL",
        "read-only")]
    [InlineData("REVOKE ALL ON FUNCTION idem_claim FROM {0}",
        "SELECT idem_grant('{0}', 'consumer')", "idem_grant")]
    [InlineData("SELECT idem_register($consumer, owner => 'postgres')",
        "SELECT idem_register($consumer, owner => '{0}')", "denied for consumer")]
    public async Task It_waits_while_no_claim_would_work(string harm, string remedy, string logged)
    {
        var role = $"runner_{Guid.NewGuid():N}";
        Task Run(string sql) => Ask(sql.Replace("{0}", role));
        await Run("""
            CREATE ROLE {0} LOGIN; GRANT ALL ON reservation, book TO {0};
            SELECT idem_grant('{0}', 'consumer'), idem_register($consumer, owner => '{0}')
            """);
        var runner = Runner(Reserves, settings: $"Username={role};Pooling=false");

        // First at the start, and then with a delivery in hand.
        foreach (var step in new Func<Task>[] { () => runner.StartAsync(),
            () => runner.HandleAsync(Order(1)) })
        {
            await Run(harm);
            var waiting = step();
            await Wait.UntilAsync(async () => Lines("waiting for the database").Length > 0);
            await Assert.ThrowsAsync<TimeoutException>(
                () => waiting.WaitAsync(TimeSpan.FromMilliseconds(200)));
            await Run(remedy);
            await waiting.WaitAsync(Patience);
        }
        Assert.Equal(("1", ""), (await Orders(), await States()));
        Assert.Contains(logged, Logged.First().Text);
    }

    [Fact]
    public async Task A_copy_waits_for_the_transaction_that_holds_its_message()
    {
        var (runner, copy) =
            (Runner(Reserves, settings: "Options=-c lock_timeout=50"), Task.CompletedTask);
        await Assert.ThrowsAsync<IOException>(() => Client.ProcessAsync(new(1, Name), async _ =>
        {
            copy = runner.HandleAsync(Order(1));
            await runner.HandleAsync(Order(2));
            await Assert.ThrowsAsync<TimeoutException>(
                () => copy.WaitAsync(TimeSpan.FromMilliseconds(300)));
            throw new IOException();
        }));
        await copy;
        Assert.Equal(("1 2", ""), (await Orders(), await States()));
    }
}

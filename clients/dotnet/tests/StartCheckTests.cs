// The check of the inbox's version and of the role's grants, in the entry points that have no start.
using IdemInbox;
using Npgsql;

namespace Packages;

public sealed class ChangingEdition() : Edition(InboxEdition.Portable);

public class StartCheckTests(ChangingEdition edition) : VerdictsBase(edition), IClassFixture<ChangingEdition>
{
    InboxHandler Reserves => (work, _) => Reserve(work.Connection, 1);

    Task<object?> Claims(string version) =>
        Server.AskAsync($"CREATE OR REPLACE FUNCTION {Edition.Quoted}.idem_version() RETURNS text RETURN '{version}'");

    [Fact]
    public async Task An_older_inbox_is_refused_until_it_is_updated()
    {
        await using var source = NpgsqlDataSource.Create($"{Server.Name};Application Name={Name}");
        var claim = new Claim("a", Name) { Schema = Edition.Schema };
        var consumer = Consumer(Reserves, options => options.Publisher = (_, _) => Task.CompletedTask, source);
        Func<Task>[] calls =
        [
            () => consumer.HandleAsync(Message("a")), () => consumer.RetryDueAsync(), () => consumer.SweepAsync(TimeSpan.Zero),
            () => consumer.RunAsync(default), () => source.ProcessAsync(claim, Nothing), () => source.ProcessAtOnceAsync(claim, []),
            () => source.ProcessBatchAsync([claim], (_, _) => Task.CompletedTask), () => source.ActAsync(claim, () => Task.CompletedTask, null),
        ];
        await Claims("1.9.0");
        foreach (var call in calls)
            Assert.Contains("needs 3.0 or later", (await Assert.ThrowsAnyAsync<InvalidOperationException>(call)).Message);
        await Claims("3.0.0");
        Assert.Equal((Verdict.Ack, "1"), ((await consumer.HandleAsync(Message("a"))).Verdict, await Orders()));
    }

    [Fact]
    public async Task An_inbox_outside_the_search_path_is_named()
    {
        await using var source = NpgsqlDataSource.Create($"{Server.Name};Search Path=public");
        Func<Claim, Task<Outcome>>[] calls =
            [claim => source.ProcessAsync(claim, Nothing), claim => source.ActAsync(claim, () => Task.CompletedTask, null)];
        foreach (var (id, call) in calls.Index())
        {
            var error = await Assert.ThrowsAsync<PostgresException>(() => call(new(id, Name)));
            Assert.Equal((PostgresErrorCodes.UndefinedFunction, true), (error.SqlState, error.WasRaisedByClaim()));
            Assert.Contains($"Set Schema to '{Edition.Schema}'", error.Message);
            Assert.Equal(Outcome.Claimed, await call(new(id, Name) { Schema = Edition.Schema }));
        }
    }

    [Fact]
    public async Task An_own_loop_takes_the_only_inbox_on_its_search_path()
    {
        await using var both = NpgsqlDataSource.Create($"{Server.Name};Search Path='second, {Edition.Quoted}, public'");
        await using var one = NpgsqlDataSource.Create($"{Server.Name};Search Path='{Edition.Quoted}, public'");
        await Ask("CREATE SCHEMA second; CREATE FUNCTION second.idem_version() RETURNS text RETURN '3.0.0'");
        try
        {
            var refused = Consumer(Reserves, options => options.Schema = null, both);
            var result = await refused.HandleAsync(Message("a"));
            Assert.Equal((Verdict.Retry, ""), (result.Verdict, await Orders()));
            Exception[] errors =
            [
                result.Error!, await Assert.ThrowsAsync<InvalidOperationException>(() => refused.RetryDueAsync()),
                await Assert.ThrowsAsync<PostgresException>(() => both.ProcessAsync(new("a", Name), Nothing)),
            ];
            Assert.All(errors, error => Assert.Contains($"'{Edition.Schema}', 'second'; set the option Schema", error.Message));

            var consumer = Consumer(Reserves, options => options.Schema = null, one);
            Assert.Equal((Verdict.Ack, 0), ((await consumer.HandleAsync(Message("a"))).Verdict, await consumer.RetryDueAsync()));
        }
        finally
        {
            await Ask("DROP SCHEMA second CASCADE");
        }
    }

    [Fact]
    public async Task A_consumer_claims_nothing_until_it_has_its_grants()
    {
        var role = $"app_{Guid.NewGuid():N}";
        await Ask($"""
            CREATE ROLE {role} LOGIN; GRANT INSERT ON reservation TO {role};
            SELECT idem_grant('{role}', 'consumer'); REVOKE ALL ON FUNCTION idem_fail, idem_sent FROM {role}
            """);
        await using var source = NpgsqlDataSource.Create($"{Server.Name};Username={role}");
        var result = await Consumer(Reserves, source: source).HandleAsync(Message("a"));
        Assert.Equal((Verdict.Retry, ""), (result.Verdict, await Orders()));
        Assert.Equal("permission denied. Call idem_grant(role, 'application'), because this role cannot execute idem_fail().",
            result.Error!.Message);

        await Ask($"SELECT idem_grant('{role}', 'application')");
        Assert.Equal(Verdict.Ack, (await Consumer(Reserves, source: source).HandleAsync(Message("a"))).Verdict);
    }
}

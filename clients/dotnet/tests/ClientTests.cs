using System.Diagnostics;
using System.Diagnostics.Metrics;
using Bookstore;
using Dapper;
using IdemInbox;
using Microsoft.EntityFrameworkCore;
using Microsoft.EntityFrameworkCore.Infrastructure;
using Microsoft.EntityFrameworkCore.Migrations;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Diagnostics.HealthChecks;
using Microsoft.Extensions.Hosting;

namespace Packages;

public class ClientOnExtension(ExtensionEdition edition) : ClientTests(edition);

public class ClientOnPortable(PortableEdition edition) : ClientTests(edition);

public abstract class ClientTests(Edition edition) : EditionTests(edition)
{
    static string Show(IEnumerable<ClaimResult> results) =>
        string.Join(' ', results.Select(result => result.Error?.GetType().Name ?? $"{result.Outcome}"));

    [Theory]
    [InlineData("Npgsql")]
    [InlineData("one round trip")]
    [InlineData("batch")]
    [InlineData("side effect")]
    [InlineData("EF Core")]
    public async Task Outcomes(string with)
    {
        async Task<Outcome?> Deliver(Claim claim)
        {
            await using var scope = Services.CreateAsyncScope();
            var context = scope.ServiceProvider.GetRequiredService<BookstoreContext>();
            return with switch
            {
                "Npgsql" => await Client.ProcessAsync(claim, connection => Reserve(connection, 1)),
                "one round trip" => await Client.ProcessAtOnceAsync(claim, [new(Edition.Insert(Name, 1))]),
                "batch" => (await Client.ProcessBatchAsync([claim], (connection, _) => Reserve(connection, 1)))[0].Outcome,
                "side effect" => await Client.ActAsync(claim, async () => await Server.AskAsync(Edition.Insert(Name, 1)), null),
                _ => await context.ProcessAsync(claim,
                    async () => context.Add(new Reservation { Consumer = Name, OrderId = 1, Title = "Dune" })),
            };
        }

        var claim = new Claim(Guid.NewGuid(), Name, "2 copies");
        Assert.Equal(Outcome.Claimed, await Deliver(claim));
        Assert.Equal(Outcome.Duplicate, await Deliver(claim));
        Assert.Equal(Outcome.Duplicate, await Client.ProcessAsync(claim, Nothing));
        Assert.Equal(Outcome.Mismatch, await Deliver(claim with { Content = "3 copies" }));
        var held = new Claim(2, Name, MaxWait: TimeSpan.Zero);
        await using (var holder = await Server.Source.OpenConnectionAsync())
        await using (await holder.BeginTransactionAsync())
        {
            Assert.Equal(Outcome.Claimed, await holder.ClaimAsync(held with { Schema = Edition.Schema }));
            Assert.Equal(Outcome.Busy, await Deliver(held));
        }
        await Assert.ThrowsAsync<IOException>(() => Client.ActAsync(new(3, Name), () => throw new IOException(), null, TimeSpan.Zero));
        Assert.Equal(Outcome.NeedsReconciliation, await Deliver(new(3, Name)));
        Assert.Equal(Outcome.Claimed, await Client.ActAsync(new(3, Name), () => throw new IOException(), async () => true));
        Assert.Equal("1", await Orders());
    }

    [Fact]
    public async Task The_work_may_complete_its_claim_but_not_roll_it_back()
    {
        await Assert.ThrowsAsync<InvalidOperationException>(
            () => Client.ProcessAsync(new(1, Name), connection => connection.ExecuteAsync("ROLLBACK")));
        Assert.Equal(Outcome.Claimed, await Client.ProcessAsync(new(1, Name),
            connection => connection.ExecuteAsync($"SELECT {Edition.Quoted}.idem_complete(result => '7')")));
        Assert.Equal("7", await Server.AskAsync($"SELECT {Edition.Quoted}.idem_result(1, '{Name}')"));
    }

    [Fact]
    public async Task Three_of_a_hundred_fail_and_only_they_are_claimed_again()
    {
        var claims = Enumerable.Range(0, 100).Append(10).Append(11).Select(id => new Claim(id, Name)).ToList();
        var results = await Client.ProcessBatchAsync(claims, async (connection, i) =>
        {
            await Reserve(connection, i);
            await (i switch
            {
                10 => throw new IOException(),
                20 => connection.ExecuteAsync("SELECT 1 / 0"),
                99 => Record.ExceptionAsync(() => connection.ExecuteAsync("SELECT 1 / 0")).AsTask(),
                _ => Task.CompletedTask,
            });
        });
        Assert.Equal("IOException PostgresException PostgresException IOException Duplicate",
            Show(results.Where(result => result.Outcome != Outcome.Claimed)));
        results = await Client.ProcessBatchAsync(claims, (connection, i) => Reserve(connection, i));
        Assert.Equal([10, 20, 99], Enumerable.Range(0, claims.Count).Where(i => results[i].Outcome == Outcome.Claimed));
        Assert.Equal(string.Join(' ', Enumerable.Range(0, 100)), await Orders());
    }

    [Theory]
    [InlineData("", null, "Dune")]
    [InlineData("a\0b", null, "Dune")]
    [InlineData("b", "a\0b", "Dune")]
    [InlineData("b", null, "fails at the commit")]
    public async Task One_bad_message_does_not_fail_its_batch(string id, string? content, string title)
    {
        Assert.Equal("Claimed PostgresException Claimed", Show(await Client.ProcessBatchAsync(
            [new("a", Name), new(id, Name, content), new("c", Name)],
            (connection, i) => Reserve(connection, i, i == 1 ? title : "Dune"))));
        Assert.Equal("0 2", await Orders());
    }

    [Fact]
    public async Task Empty_mixed_and_rolled_back_batches()
    {
        Assert.Empty(await Client.ProcessBatchAsync([], (connection, i) => Reserve(connection, i)));
        await Assert.ThrowsAsync<ArgumentException>(
            () => Client.ProcessBatchAsync([new(1, Name), new(1, "other")], (connection, i) => Reserve(connection, i)));
        await Assert.ThrowsAsync<InvalidOperationException>(() => Client.ProcessBatchAsync([new(1, Name), new(2, Name)],
            (connection, i) => i == 0 ? connection.ExecuteAsync("ROLLBACK") : Reserve(connection, i)));
        Assert.Empty(await Orders());
    }

    [Fact]
    public async Task A_dead_letter_is_listed_and_becomes_a_duplicate()
    {
        Assert.True(await Client.DeadLetterAsync(new(1, Name), "cannot parse \0 or \ud800", "{}"));
        Assert.Equal(Outcome.Duplicate, await Client.ProcessAsync(new(1, Name), Nothing));
        Assert.Equal("1 given up", await Attention());
    }

    [Fact]
    public async Task An_unknown_outcome_means_retry_later()
    {
        await Server.AskAsync($"""
            CREATE SCHEMA "{Name}";
            CREATE FUNCTION "{Name}".idem_claim(int, text) RETURNS text RETURN 'future';
            CREATE FUNCTION "{Name}".idem_claim_strict(int, text) RETURNS text LANGUAGE plpgsql
                AS $$ BEGIN RAISE SQLSTATE 'ID099'; END $$
            """);
        var claim = new Claim(1, Name) { Schema = Name };
        Assert.Equal(Outcome.Busy, await Client.ProcessAsync(claim, connection => Reserve(connection, 1)));
        Assert.Equal(Outcome.Busy, await Client.ProcessAtOnceAsync(claim, [new(Edition.Insert(Name, 1))]));
        Assert.Empty(await Orders());
    }

    [Fact]
    public async Task The_migration_runs_again_as_an_idempotent_script_and_keeps_records()
    {
        await Client.ProcessAsync(new(1, Name), Nothing);
        await using var context = Server.Migrations();
        await Server.AskAsync("DELETE FROM \"__EFMigrationsHistory\"");
        await Server.AskAsync(context.GetService<IMigrator>().GenerateScript(options: MigrationsSqlGenerationOptions.Idempotent));
        Assert.Single(await context.Database.GetAppliedMigrationsAsync());
        Assert.Equal(Outcome.Duplicate, await Client.ProcessAsync(new(1, Name), Nothing));
    }

    [Fact]
    public async Task A_schema_name_is_not_SQL()
    {
        const string schema = "a\"'; $idem$ --";
        var error = await Assert.ThrowsAsync<Npgsql.PostgresException>(
            () => Client.ProcessAsync(new(1, Name) { Schema = schema }, Nothing));
        Assert.Equal($"schema \"{schema}\" does not exist", error.MessageText);
    }

    [Theory]
    [InlineData(Edition.Schema, HealthStatus.Healthy)]
    [InlineData("public", HealthStatus.Unhealthy)]
    public async Task The_health_check_uses_the_schema(string schema, HealthStatus expected)
    {
        await using var services = Server.AddTo(new ServiceCollection()).AddIdemInbox(options => options.Schema = schema)
            .AddHealthChecks().AddIdemInbox().Services.BuildServiceProvider();
        Assert.Equal(expected, (await services.GetRequiredService<HealthCheckService>().CheckHealthAsync()).Status);
    }

    [Theory]
    [InlineData("RAISE 'an outage'", 1)]
    [InlineData("RETURN 'expired'", 86_400_000)]
    public async Task Maintenance_survives_errors_and_does_not_sleep_between_steps(string firstCalls, int milliseconds)
    {
        await Server.AskAsync($"""
            CREATE SCHEMA "{Name}" CREATE SEQUENCE calls CREATE TABLE steps (step text);
            CREATE FUNCTION "{Name}".idem_maintain() RETURNS text LANGUAGE plpgsql AS $body$
            BEGIN
                IF nextval('"{Name}".calls') < 3 THEN {firstCalls}; END IF;
                INSERT INTO "{Name}".steps SELECT {Edition.Quoted}.idem_maintain();
                RETURN 'nothing';
            END $body$
            """);
        await using var services = Server.AddTo(new ServiceCollection()).AddIdemInboxMaintenance()
            .AddIdemInbox(options => (options.Schema, options.MaintenanceInterval) = (Name, TimeSpan.FromMilliseconds(milliseconds)))
            .BuildServiceProvider();
        var service = (BackgroundService)services.GetRequiredService<IHostedService>();
        await service.StartAsync(default);
        await Wait.UntilAsync(async () => await Server.AskAsync($"TABLE \"{Name}\".steps") != null);
        await service.StopAsync(default);
        Assert.False(service.ExecuteTask!.IsFaulted);
    }

    [Fact]
    public async Task Spans_and_metrics()
    {
        List<string> spans = [], counts = [];
        var durations = 0;
        using var tracer = new ActivityListener
        {
            ShouldListenTo = source => source.Name == "IdemInbox",
            Sample = (ref _) => ActivitySamplingResult.AllData,
            ActivityStopped = span =>
            {
                if (Name.Equals(span.GetTagItem("idem_inbox.consumer")))
                    spans.Add($"{span.GetTagItem("messaging.message.id")} {span.GetTagItem("idem_inbox.outcome") ?? span.Status}");
            },
        };
        ActivitySource.AddActivityListener(tracer);
        using var meter = new MeterListener();
        meter.InstrumentPublished = (instrument, _) =>
        {
            if (instrument.Meter.Name == "IdemInbox")
                meter.EnableMeasurementEvents(instrument);
        };
        meter.SetMeasurementEventCallback<long>((_, value, tags, _) =>
        {
            if (Name.Equals(tags[0].Value))
                counts.Add($"{value} {tags[1].Value}");
        });
        meter.SetMeasurementEventCallback<double>((_, _, tags, _) => durations += Name.Equals(tags[0].Value) ? 1 : 0);
        meter.Start();

        await Assert.ThrowsAsync<IOException>(() => Client.ProcessAsync(new(7, Name), _ => throw new IOException()));
        await Client.ProcessAsync(new(7, Name), Nothing);
        await Client.ProcessAsync(new(7, Name), Nothing);
        Assert.Equal(["7 Error", "7 Claimed", "7 Duplicate"], spans);
        Assert.Equal(["1 Error", "1 Claimed", "1 Duplicate"], counts);
        Assert.Equal(3, durations);
    }
}

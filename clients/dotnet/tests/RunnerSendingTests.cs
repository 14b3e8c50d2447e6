// What is particular to a .NET runner's sending. The dispatcher's scenarios are in clients/tests/contract.
using System.Collections.Concurrent;
using System.Diagnostics.Metrics;
using Dapper;
using IdemInbox;

namespace Packages;

public class RunnerSendingOnExtension(ExtensionEdition edition) : RunnerSendingTests(edition);

public class RunnerSendingOnPortable(PortableEdition edition) : RunnerSendingTests(edition);

public abstract class RunnerSendingTests(Edition edition) : RunnerBase(edition)
{
    static readonly InboxProperties Keyed = new() { OrderingKey = "k" };

    readonly ConcurrentQueue<string> published = [];

    [Fact]
    public async Task A_prepared_send_works_under_a_tenants_role_and_leaves_no_setting_behind()
    {
        var (tenant, seen) = ($"tenant_{Guid.NewGuid():N}", new List<string>());
        await Server.AskAsync($"CREATE ROLE {tenant}");
        var runner = Runner(async (work, token) =>
        {
            Assert.Equal("none", await work.Connection.ExecuteScalarAsync("SHOW role"));
            await work.Connection.ExecuteAsync($"SET ROLE {tenant}; SET search_path = nowhere");
            await work.Outbox.SendTextAsync("out", "", null, token);
            seen.Add((await work.Connection.ExecuteScalarAsync<string>(
                "SELECT concat(current_user, ' ', count(*)) FROM pg_prepared_statements WHERE statement ~ 'idem_send'"))!);
        }, options => options.Publisher = PublishAsync, "Maximum Pool Size=3");
        for (var number = 1; number <= 6; number++)
            await runner.HandleAsync(Order(number));
        Assert.Equal((6, ""), (published.Count, await States()));
        Assert.Equal([$"{tenant} 0", $"{tenant} 1"], seen.Distinct());
    }

    [Fact]
    public async Task Even_without_SweepAfter_a_slow_publish_is_not_repeated()
    {
        var runner = Runner((work, token) => work.Outbox.SendTextAsync("slow", "", null, token), options =>
        {
            (options.SweepAfter, options.PublishTimeout, options.PublishConcurrency) = (TimeSpan.Zero, Patience, 10);
            options.Publisher = (message, token) => Task.WhenAll(
                PublishAsync(message, token), message.Destination == "slow" ? Gate.Task : Task.CompletedTask);
        });
        var handling = runner.HandleAsync(Order(1));
        await Wait.UntilAsync(async () => !published.IsEmpty);
        await Ask("SELECT idem_enqueue_text($consumer, 'later', '')");
        await Wait.UntilAsync(async () => runner.OutboxMetrics.Publishing.Succeeded == 1);
        Assert.Equal(["slow", "later"], published);
        Gate.SetResult();
        await handling;
    }

    [Fact]
    public async Task A_single_try_returns_keyed_messages_too()
    {
        var result = await Runner(async (work, token) =>
        {
            await work.Outbox.SendTextAsync("keyed", "", null, Keyed, token);
            await work.Outbox.SendTextAsync("plain", "", null, token);
        }).TryOnceAsync(Order(1));
        Assert.Equal([("keyed", "k"), ("plain", null)], result.Sent.Select(each => (each.Destination, each.Properties.OrderingKey)));
    }

    [Fact]
    public async Task An_older_entry_point_refuses_what_only_a_dispatcher_would_deliver()
    {
        foreach (var properties in new[] { Keyed, new() { IsEffect = true } })
        {
            var error = await Assert.ThrowsAsync<InvalidOperationException>(() => Server.Source.ProcessAsync(
                new(1, Name) { Schema = Edition.Schema },
                (_, outbox) => outbox.SendTextAsync("out", "", null, properties), PublishAsync));
            Assert.Contains("InboxRelay", error.Message);
        }
    }

    [Fact]
    public async Task An_older_entry_point_can_name_what_it_sends()
    {
        var ids = new List<Guid>();
        Task Process(string? name) => Server.Source.ProcessAsync(
            new(1, Name) { Schema = Edition.Schema },
            async (_, outbox) => ids.Add(await outbox.SendTextAsync("out", "", null, new InboxProperties { IdName = name })),
            PublishAsync);

        await Assert.ThrowsAsync<ArgumentException>(() => Process(""));
        foreach (var name in new[] { "reserved", "reserved", "shipped", null, null })
        {
            await Process(name);
            await Ask("SELECT idem_forget(1, $consumer)");
        }
        Assert.Equal((ids[0], 4), (ids[1], ids.Distinct().Count()));
    }

    [Theory]
    [InlineData(0, null, null)]
    [InlineData(null, 2001, null)]
    [InlineData(null, null, 0.0)]
    [InlineData(null, null, double.NaN)]
    public void A_limit_that_cannot_work_is_refused(int? publishes, int? concurrency, double? perSecond) =>
        Assert.Throws<ArgumentException>(() => Runner(Reserves, options =>
        {
            options.PublishConcurrency = publishes;
            options.Effects = new Dictionary<string, InboxEffect>
            {
                ["email"] = new(PublishAsync) { Concurrency = concurrency, PerSecond = perSecond },
            };
        }));

    [Fact]
    public async Task The_meter_has_the_outboxs_metrics()
    {
        var measured = new ConcurrentDictionary<string, bool>();
        void Note<T>(Instrument instrument, T value, ReadOnlySpan<KeyValuePair<string, object?>> tags, object? state)
        {
            if (tags is [{ Value: string name }, .. var others] && name == Name)
                measured[string.Join(' ', [instrument.Name, .. others.ToArray().Select(tag => tag.Value)])] = true;
        }

        using var listener = new MeterListener();
        listener.InstrumentPublished = (instrument, _) =>
        {
            if (instrument.Meter.Name == "IdemInbox" && instrument.Name.Contains("outbox"))
                listener.EnableMeasurementEvents(instrument);
        };
        listener.SetMeasurementEventCallback<long>(Note);
        listener.SetMeasurementEventCallback<double>(Note);
        listener.Start();
        await Ask("SELECT idem_enqueue_text($consumer, name, '') FROM unnest('{out, email}'::text[]) name");
        await Runner(Reserves, options =>
        {
            options.Publisher = PublishAsync;
            options.Effects = new Dictionary<string, InboxEffect> { ["email"] = new((_, _) => throw new RetryLaterException()) };
        }).StartAsync();
        await Wait.UntilAsync(async () => measured.Count == 3);
        Assert.Equal(
            ["idem_inbox.outbox.effects Failed email", "idem_inbox.outbox.oldest_unsent", "idem_inbox.outbox.publishes Succeeded"],
            measured.Keys.Order());
    }

    Task PublishAsync(UnsentMessage message, CancellationToken cancellation)
    {
        published.Enqueue(message.Destination);
        return Task.CompletedTask;
    }
}

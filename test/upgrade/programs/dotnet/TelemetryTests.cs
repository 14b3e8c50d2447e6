using System.Collections.Concurrent;
using System.Diagnostics;
using System.Diagnostics.Metrics;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Logging;

namespace Programs;

// What alerts and dashboards select by.
public sealed class TelemetryTests : ProgramBase
{
    [Fact]
    public async Task A_runners_log_keeps_its_category_levels_and_fields()
    {
        await RunEachOutcomeAsync();
        (LogLevel Level, string Text, Type? Error)[] expected =
        [
            (LogLevel.Error, "message 'good' is a mismatch", null),
            (LogLevel.Warning, "message 'later' failed and will be retried", typeof(RetryLaterException)),
            (LogLevel.Error, "message 'bad' failed and is parked", typeof(InvalidMessageException)),
            (LogLevel.Error, "failed and is parked", typeof(InvalidMessageException)),
        ];
        Assert.Equal(expected.Length, Log.Problems.Count());
        foreach (var (line, (level, text, error)) in Log.Problems.Zip(expected))
        {
            Assert.Equal(("IdemInbox.InboxRunner", "LogFirst", level, error),
                (line.Category, line.Event.Name, line.Level, line.Error?.GetType()));
            Assert.Equal(Name, line.Fields["Consumer"]);
            Assert.Contains(text, (string?)line.Fields["Problem"]);
        }
    }

    [Fact]
    public async Task A_runner_counts_outcomes_and_verdicts()
    {
        var counted = new ConcurrentQueue<(string Instrument, object? Label)>();
        using var listener = new MeterListener();
        listener.InstrumentPublished = (instrument, _) =>
        {
            if (instrument.Meter.Name == "IdemInbox")
                listener.EnableMeasurementEvents(instrument);
        };
        listener.SetMeasurementEventCallback<long>((instrument, _, tags, _) =>
        {
            if (Name.Equals(tags[0].Value))
                counted.Enqueue((instrument.Name, tags[1].Value));
        });
        listener.Start();
        await RunEachOutcomeAsync();
        var labels = counted.ToLookup(each => each.Instrument, each => each.Label);
        Assert.Equal(["Claimed", "Duplicate", "Mismatch", "Error", "Error"], labels["idem_inbox.messages"]);
        Assert.Equal(["Ack", "Ack", "Dead", "Dead", "Dead", "Dead"], labels["idem_inbox.verdicts"]);
    }

    [Theory]
    [InlineData(null)]
    [InlineData("00-11111111111111111111111111111111-2222222222222222-01")]
    public async Task A_try_has_the_callers_baggage_and_adds_no_outgoing_header(string? traceparent)
    {
        using var listener = new ActivityListener
        {
            ShouldListenTo = source => source.Name == "IdemInbox",
            Sample = (ref _) => ActivitySamplingResult.AllDataAndRecorded,
        };
        ActivitySource.AddActivityListener(listener);
        var (spans, published) = (new List<Activity>(), new List<UnsentMessage>());
        await using var runner = Runner((work, cancellation) =>
        {
            spans.Add(Activity.Current!);
            return work.Outbox.SendTextAsync("next", "", null, cancellation);
        }, new() { Publisher = async (message, _) => published.Add(message) });

        using var caller = new Activity("poll").AddBaggage("tenant", "north").Start();
        await runner.HandleAsync(new("1", [], [new("traceparent", traceparent)]));
        var span = Assert.Single(spans);
        Assert.Equal(("idem_inbox.process", "north", "1"),
            (span.OperationName, span.GetBaggageItem("tenant"), span.GetTagItem("messaging.message.id")));
        Assert.Null(Assert.Single(published).Headers);
        if (traceparent == null)
            Assert.Same(caller, span.Parent);
    }

    async Task RunEachOutcomeAsync()
    {
        using var host = BuildHost(services => services.AddIdemInboxRunner(Name, (work, _) => work.Message.Id switch
        {
            "later" => throw new RetryLaterException { After = TimeSpan.FromDays(1) },
            "bad" => throw new InvalidMessageException(),
            _ => Task.CompletedTask,
        }));
        ConsumedMessage[] messages =
            [Message("good"), Message("good"), Message("good", "other"), Message("later"), Message("bad"), Message(null)];
        foreach (var message in messages)
            await host.Services.GetRequiredKeyedService<InboxRunner>(Name).HandleAsync(message);
    }
}

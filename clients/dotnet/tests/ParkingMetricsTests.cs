// The meter tells a parked message from one that will be retried.
using System.Collections.Concurrent;
using System.Diagnostics.Metrics;
using IdemInbox;

namespace Packages;

public class ParkingMetricsOnExtension(ExtensionEdition edition) : ParkingMetricsTests(edition);

public abstract class ParkingMetricsTests(Edition edition) : RunnerBase(edition)
{
    readonly ConcurrentQueue<string> counted = [];

    static InboxHandler Fails => (work, _) => work.Message.Id switch
    {
        "invalid" => throw new InvalidMessageException(),
        "good" => Task.CompletedTask,
        _ => throw new FormatException(),
    };

    [Fact]
    public async Task A_runners_dead_messages_have_their_state()
    {
        using var listener = Listen("idem_inbox.verdicts");
        var runner = Runner(Fails);
        ConsumedMessage[] messages =
            [new("good", []), new("good", [1]), new("invalid", []), new("", []), new("large", new byte[17 << 20]), new("failing", [])];
        foreach (var message in messages)
            await runner.HandleAsync(message);
        Assert.Equal(["Ack", "Dead parked", "Dead parked", "Dead parked", "Dead parked", "Dead retrying"], counted);
        Assert.Contains("'failing'", Assert.Single(Lines("will be retried")));

        counted.Clear();
        await Ask("SELECT idem_replay($consumer)");
        await Wait.UntilAsync(async () => counted.Count == 4);
        Assert.Equal(["Dead parked", "Dead parked", "Dead retrying", "Dead retrying"], counted.Order());
    }

    [Fact]
    public async Task A_consumers_dead_messages_have_their_state()
    {
        using var listener = Listen("idem_inbox.verdicts");
        foreach (var id in new[] { "good", "invalid", "failing" })
            await Consumer(Fails).HandleAsync(Message(id));
        Assert.Equal(["Ack", "Dead parked", "Dead retrying"], counted);
    }

    [Fact]
    public async Task The_schedules_last_try_counts_as_parked()
    {
        using var listener = Listen("idem_inbox.verdicts");
        await Ask("SELECT idem_set_schedule($consumer, '20 ms', '20 ms', '200 ms')");
        await Runner(Fails).HandleAsync(new("failing", []));
        await Wait.UntilAsync(async () => counted.Contains("Dead parked"));
        Assert.Equal(["Dead retrying", "Dead parked"], counted.Distinct());
        Assert.Equal("parked", await Ask("SELECT state FROM idem_attention WHERE consumer = $consumer"));
    }

    [Fact]
    public async Task Only_a_parked_outgoing_message_is_counted_as_such()
    {
        using var listener = Listen("idem_inbox.outbox.parked");
        var runner = Runner((work, token) => work.Outbox.SendTextAsync(work.Message.Id, "", cancellation: token), options => options.Publisher =
            (message, _) => throw (message.Destination == "invalid" ? new InvalidMessageException() : new IOException()));
        await runner.HandleAsync(new("failing", []));
        await runner.HandleAsync(new("invalid", []));
        Assert.Equal((2, 1, 1), (runner.OutboxMetrics.Publishing.Failed, runner.OutboxMetrics.Parked, counted.Count));
    }

    // Notes the values of the tags that follow the consumer's.
    MeterListener Listen(string name)
    {
        var listener = new MeterListener();
        listener.InstrumentPublished = (instrument, _) =>
        {
            if (instrument.Name == name)
                listener.EnableMeasurementEvents(instrument);
        };
        listener.SetMeasurementEventCallback<long>((_, _, tags, _) =>
        {
            if (Name.Equals(tags[0].Value))
                counted.Enqueue(string.Join(' ', tags[1..].ToArray().Select(tag => tag.Value)));
        });
        listener.Start();
        return listener;
    }
}

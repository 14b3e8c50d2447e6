// The spans of a runner's tries.
using System.Collections.Concurrent;
using System.Diagnostics;
using System.Text;
using IdemInbox;

namespace Packages;

public class RunnerTraceTests(PortableEdition edition) : RunnerBase(edition)
{
    const string Parent = "00-11111111111111111111111111111111-2222222222222222-01";

    [Fact]
    public async Task Every_try_continues_the_senders_trace_and_adds_no_header()
    {
        using var listener = Listen();
        await Schedule("10 ms");
        var (spans, sent) = (new ConcurrentQueue<Activity>(), new ConcurrentQueue<string?>());
        var runner = Runner(async (work, token) =>
        {
            spans.Enqueue(Activity.Current!);
            await work.Outbox.SendTextAsync("out", "", null, token);
            await work.Outbox.SendTextAsync("out", "", """{"traceparent": "own"}""", token);
            if (work.TryNumber == 1)
                throw new IOException();
        }, options => options.Publisher = async (message, _) => sent.Enqueue(message.Headers));
        await runner.HandleAsync(
            new(1, [], [new("traceparent", Encoding.UTF8.GetBytes(Parent)), new("tracestate", "a=b")]));
        await Wait.UntilAsync(async () => sent.Count == 2);
        Assert.Equal([(Parent, ActivityKind.Consumer), (Parent, ActivityKind.Consumer)],
            spans.Select(span => (span.ParentId, span.Kind)));
        Assert.Equal([null, """{"traceparent": "own"}"""], sent);
    }

    [Theory]
    [InlineData(null, null, true)]
    [InlineData("malformed", null, true)]
    [InlineData(Parent, Parent, true)]
    [InlineData(Parent, null, false)]
    public async Task The_callers_span_is_the_parent_or_a_link(string? header, string? callersParent, bool isParent)
    {
        using var listener = Listen();
        using var caller = new Activity("request").AddBaggage("tenant", "old").AddBaggage("tenant", "new");
        (callersParent == null ? caller : caller.SetParentId(callersParent)).Start();
        Activity? span = null;
        await Runner(async (_, _) => span = Activity.Current).HandleAsync(new(1, [], [new("traceparent", header)]));
        Assert.Equal(isParent ? caller.Id : Parent, span!.ParentId);
        Assert.Equal("new", span.GetBaggageItem("tenant"));
        Assert.Equal(isParent ? [] : [caller.SpanId], span.Links.Select(link => link.Context.SpanId));
    }

    static ActivityListener Listen()
    {
        var listener = new ActivityListener
        {
            ShouldListenTo = source => source.Name == "IdemInbox",
            Sample = (ref _) => ActivitySamplingResult.AllDataAndRecorded,
        };
        ActivitySource.AddActivityListener(listener);
        return listener;
    }
}

using System.Diagnostics;
using System.Diagnostics.Metrics;

namespace IdemInbox;

// The span and the metrics of one call. Messages without an outcome at disposal count as errors.
internal sealed class InboxTrace : IDisposable
{
    public const string ConsumerTag = "idem_inbox.consumer", OutcomeTag = "idem_inbox.outcome";

    public static readonly Meter Meter = new("IdemInbox");

    private const string ParentHeader = "traceparent", StateHeader = "tracestate";
    private const string SpanName = "idem_inbox.process", ErrorTag = "error.type", VerdictTag = "idem_inbox.verdict";

    private static readonly ActivitySource Source = new("IdemInbox");
    private static readonly Counter<long> Messages =
        Meter.CreateCounter<long>("idem_inbox.messages", "{message}", "Messages by consumer and outcome.");
    private static readonly Counter<long> Verdicts =
        Meter.CreateCounter<long>(
            "idem_inbox.verdicts", "{message}", "A consumer's or runner's messages by verdict.");
    private static readonly Histogram<double> Duration = Meter.CreateHistogram<double>(
        "idem_inbox.process.duration", "s", "Time for the claim, the work and the commit.", tags: null,
        advice: new() { HistogramBucketBoundaries = [0.001, 0.005, 0.01, 0.05, 0.1, 0.5, 1, 5, 10] });

    private readonly Activity? activity;
    private readonly long started = Stopwatch.GetTimestamp();
    private readonly KeyValuePair<string, object?> consumer;
    private readonly int count;
    private int recorded;

    private InboxTrace(IClaim claim, int count, Activity? activity)
    {
        this.activity = activity;
        consumer = new(ConsumerTag, claim.Consumer);
        this.count = count;
        activity?.SetTag(ConsumerTag, claim.Consumer);
        if (count == 1)
            activity?.SetTag("messaging.message.id", $"{claim.MessageId}");
        else
            activity?.SetTag("messaging.batch.message_count", count);
    }

    public static InboxTrace Start(IClaim claim, int count = 1) =>
        new(claim, count, Source.StartActivity(ActivityKind.Internal, tags: ProcessTags(claim), name: SpanName));

    // For a runner's try, which belongs to the sender's trace.
    public static InboxTrace Continue(PendingMessage pending) =>
        new(pending, 1, StartInTraceOf(
            SenderOf(pending.Message.Headers), SpanName, ActivityKind.Consumer, ProcessTags(pending)));

    // Encloses a publish or an effect, so that the libraries that it uses continue the message's trace.
    public static Activity? StartSending(string consumer, UnsentMessage message)
    {
        if (!Source.HasListeners() || SenderOf(InboxHeaders.FromJson(message.Headers)) is not { } sender)
            return null;
        return StartInTraceOf(sender, "idem_inbox.send", ActivityKind.Producer, TagsOf("send", message.Destination))
            ?.SetTag(ConsumerTag, consumer).SetTag("messaging.message.id", $"{message.Id}");
    }

    public static void Fail(Activity? span, Exception error) =>
        span?.SetStatus(ActivityStatusCode.Error).SetTag(ErrorTag, error.GetType().FullName).AddException(error);

    // Encloses a poll. The usual samplers follow the parent, so its statements leave no spans.
    public static Activity StartPoll() => new Activity("idem_inbox.poll") { IsAllDataRequested = false }
        .SetParentId(ActivityTraceId.CreateRandom(), ActivitySpanId.CreateRandom(), ActivityTraceFlags.None).Start();

    // Only the verdict Dead has a state, which is spelled as in idem_attention.
    public static void Count(PendingMessage pending, Verdict verdict)
    {
        if (verdict == Verdict.Dead)
            CountDead(pending.Consumer, pending.WillBeRetried);
        else if (Verdicts.Enabled)
            Verdicts.Add(1, new(ConsumerTag, pending.Consumer), new(VerdictTag, verdict.ToString()));
    }

    public static void CountDead(string consumer, bool willBeRetried) => Verdicts.Add(1, new(ConsumerTag, consumer),
        new(VerdictTag, nameof(Verdict.Dead)), new("idem_inbox.state", willBeRetried ? "retrying" : "parked"));

    public void Fail(Exception error) => Fail(activity, error);

    // The messages have not failed, and the transactions that repeat them will count them.
    public void SkipCounting() => recorded = count;

    public Outcome Record(Outcome outcome)
    {
        recorded++;
        if (count == 1)
            activity?.SetTag(OutcomeTag, outcome.ToString());
        if (Messages.Enabled)
            Messages.Add(1, consumer, new(OutcomeTag, outcome.ToString()));
        return outcome;
    }

    public void Dispose()
    {
        if (recorded < count)
        {
            // Fail() is not called for a cancellation, or where the caller gets the exception.
            activity?.SetStatus(ActivityStatusCode.Error).SetTag(ErrorTag, activity.GetTagItem(ErrorTag) ?? "_OTHER");
            Messages.Add(count - recorded, consumer, new(OutcomeTag, "Error"));
        }
        Duration.Record(Stopwatch.GetElapsedTime(started).TotalSeconds, consumer);
        activity?.Dispose();
    }

    // What OpenTelemetry's messaging conventions require. A runner does not know its broker.
    private static KeyValuePair<string, object?>[] TagsOf(string operation, string destination) =>
    [
        new("messaging.system", "idem_inbox"), new("messaging.operation.name", operation),
        new("messaging.operation.type", operation), new("messaging.destination.name", destination),
    ];

    private static KeyValuePair<string, object?>[]? ProcessTags(IClaim claim) => Source.HasListeners()
        ? [.. TagsOf("process", claim.Consumer), new("messaging.consumer.group.name", claim.Consumer)] : null;

    private static ActivityContext? SenderOf(IReadOnlyDictionary<string, object?> headers)
    {
        string? Header(string name) => Notes.AsText(headers.GetValueOrDefault(name));
        return ActivityContext.TryParse(Header(ParentHeader), Header(StateHeader), isRemote: true, out var sender)
            ? sender : null;
    }

    // The caller's span stays the parent if it is in the sender's trace too, and otherwise becomes a link.
    private static Activity? StartInTraceOf(
        ActivityContext? sender, string name, ActivityKind kind, KeyValuePair<string, object?>[]? tags)
    {
        var caller = Activity.Current;
        if (sender == null || sender.Value.TraceId == caller?.TraceId)
            return Source.StartActivity(kind, tags: tags, name: name);
        var span = Source.StartActivity(name, kind, sender.Value, tags, links: caller == null ? null : [new(caller.Context)]);
        // Only a child inherits baggage. The newest item comes first, and wins.
        foreach (var (key, value) in caller?.Baggage.Reverse() ?? [])
            span?.AddBaggage(key, value);
        return span;
    }
}

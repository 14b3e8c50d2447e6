using Confluent.Kafka;
using Microsoft.Extensions.Logging;

namespace IdemInbox;

// Tells the runner whether a group's member is consuming, and which topics it cannot read.
//
// The client reports some errors only once, and never a recovery. So each ends in its own way:
// - that of a topic, when the topic's metadata has no error;
// - that of a partition, when the partition is read again or given up;
// - any other, at the next commit or assignment, or when a member has not seen it for a while.
internal sealed class MemberStatus(
    InboxRunner runner, string[] topics, ICollection<TopicPartition> assigned, ILogger log)
{
    public const int CheckMilliseconds = 10_000;

    private static readonly TimeSpan MetadataTimeout = TimeSpan.FromSeconds(1);

    private readonly Dictionary<string, Error> failedTopics = [];
    private readonly Dictionary<string, long> checksDue =
        topics.Where(topic => topic[0] != '^').ToDictionary(topic => topic, _ => 0L);

    private long errorEnds;
    private (bool IsReady, string Detail)? shown;

    public string Name { get; } = string.Join(", ", topics);

    public bool IsMember { get; set; }

    public Dictionary<TopicPartition, Error> FailedPartitions { get; } = [];

    public void NoteError(Error error, TopicPartition? origin)
    {
        if (origin?.Topic != null && assigned.Contains(origin))
            FailedPartitions[origin] = error;
        else if (origin?.Topic is { } topic && checksDue.ContainsKey(topic))
            failedTopics[topic] = error;
        else
        {
            (errorEnds, shown) = (Environment.TickCount64 + CheckMilliseconds, null);
            runner.ReportSourceError(new KafkaException(error), Name);
        }
    }

    public void NoteSuccess() => (IsMember, errorEnds) = (true, 0);

    // Asks about one at most, because polling has to go on.
    public void CheckATopic(IAdminClient admin)
    {
        var now = Environment.TickCount64;
        var topic = checksDue.Keys.MinBy(name => checksDue[name]);
        if (topic == null || now < checksDue[topic])
            return;
        checksDue[topic] = now + CheckMilliseconds;
        if (!failedTopics.ContainsKey(topic) && assigned.Any(each => each.Topic == topic))
            return;
        try
        {
            if (admin.GetMetadata(topic, MetadataTimeout).Topics is [{ Error.IsError: true } found])
                failedTopics.TryAdd(topic, found.Error);
            else
                failedTopics.Remove(topic);
        }
        catch (KafkaException)  // the publisher reports a cluster that is away
        {
            foreach (var name in checksDue.Keys.ToList())
                checksDue[name] = now + CheckMilliseconds;
        }
    }

    public void Show()
    {
        if (Environment.TickCount64 < errorEnds)
            return;
        var errors = new Dictionary<string, Error>(failedTopics);
        foreach (var (partition, error) in FailedPartitions)
            errors.TryAdd(partition.Topic, error);
        var detail = string.Join("; ", errors.Select(each => $"cannot read topic {each.Key} ({each.Value.Reason})"));
        var canRead = errors.Count == 0 || CanReadDespite(errors);
        if (shown == (canRead, detail) || (canRead && !IsMember))   // joining or rebalancing changes nothing
            return;
        shown = (canRead, detail);
        if (!canRead)
        {
            runner.ReportSourceError(new KafkaException(new Error(errors.Values.First().Code, detail)), Name);
            return;
        }
        if (detail != "")
            log.Unreadable(runner.Name, detail);
        runner.ReportSourceReady(Name, detail);
    }

    private bool CanReadDespite(Dictionary<string, Error> errors)
    {
        // The readable topics may be assigned to other members.
        IEnumerable<string> others = assigned.Count > 0 ? checksDue.Keys : topics;
        return others.Any(topic => !errors.ContainsKey(topic))
            || assigned.Any(each => !FailedPartitions.ContainsKey(each) && !failedTopics.ContainsKey(each.Topic));
    }
}

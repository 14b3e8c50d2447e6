using Confluent.Kafka;
using Microsoft.Extensions.Logging;
using Record = Confluent.Kafka.ConsumeResult<byte[]?, byte[]?>;

namespace IdemInbox;

// Keeps a partition that is read again from repeating work that the inbox has forgotten. It serves
// one assignment, and only the polling thread uses it.
//
// Records are processed in about the order of their offsets. If the inbox cannot have forgotten the
// first of a rewind, it knows the later ones too, so only still older ones are looked up.
// mayHaveForgotten is also told whether the group has an offset.
internal sealed class RewindGuard(Func<Record, bool, Task<bool>> mayHaveForgotten, bool refuseOldRecords, ILogger log)
{
    private const string Remedy = "Stop the group, and set the offset at which it should continue, "
        + "as with kafka-consumer-groups.sh --reset-offsets.";

    private long position = -1;     // the offset that should come next; negative if the group has none
    private long rewoundFrom = -1;
    private long oldestCleared = long.MaxValue;
    private Task<bool>? lookup;

    // From this offset on, records are new to the group.
    public void ContinueAt(long offset) => (position, rewoundFrom) = (offset, -1);

    // Ask again while it returns false. Throws KafkaException if consuming has to end.
    public bool Admits(Record record)
    {
        var (offset, timestamp) = (record.Offset.Value, record.Message.Timestamp.UnixTimestampMs);
        if (offset < position)
        {
            log.Rewound(record.Topic, record.Partition.Value, position, offset);
            rewoundFrom = Math.Max(rewoundFrom, position);
            (position, oldestCleared) = (offset, long.MaxValue);
        }
        if (position < 0 || (offset < rewoundFrom && timestamp < oldestCleared))
        {
            lookup ??= mayHaveForgotten(record, position >= 0);
            if (!lookup.IsCompleted)
                return false;
            if (lookup.GetAwaiter().GetResult())
                ObjectTo(record);
            (lookup, oldestCleared) = (null, timestamp);
        }
        position = offset + 1;
        return true;
    }

    private void ObjectTo(Record record)
    {
        var problem = $"Offset {record.Offset.Value} of {record.Topic} [{record.Partition.Value}] "
            + "is older than the inbox's retention";
        problem += position >= 0
            ? $" and could take effect twice, because the group had reached offset {rewoundFrom}"
            : ", and the group has no offset there. If its offsets have expired, records can take effect twice";
        var remedy = position >= 0 ? Remedy
            : $"{Remedy} If the consumer has never processed these records, let its role see that it is new with "
                + "GRANT SELECT (name, created_at) ON idem_consumer, or turn the option RefuseOldRecords off.";
        if (position >= 0 || refuseOldRecords)
            throw new KafkaException(new Error(ErrorCode.Local_AutoOffsetReset, $"{problem}. {remedy}"));
        log.OldRecords(problem);
    }
}

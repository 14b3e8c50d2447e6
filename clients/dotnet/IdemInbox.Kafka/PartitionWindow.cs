using Microsoft.Extensions.Logging;
using Record = Confluent.Kafka.ConsumeResult<byte[]?, byte[]?>;

namespace IdemInbox;

// One assignment of one partition. Only the polling thread uses it.
//
// At most `size` records past the committed offset are given to the runner. With a size of 4:
//
//     offset   10 11       | 12       13       15       16      | 17 18
//              committed   | settled  running  settled  running | waiting
//
// Now 13 can be committed, and then 17 may run. Records are counted, because offsets have gaps.
// If the process dies, the record that killed it is therefore among the first `size` that the
// next owner reads. Those count as redelivered, so the runner stores them before it tries them.
//
// `lingering` is what the runner still has from an earlier assignment of the partition.
internal sealed class PartitionWindow(int size, Task lingering, RewindGuard guard, ILogger log)
{
    private readonly Queue<Record> waiting = [];
    private readonly Queue<(Record Record, Task Handling)> running = [];
    private readonly int size = size;
    private int suspects = size;
    private bool isStarted;
    private long? end;  // of the partition, if no record has come since
    private (long Offset, int? Epoch)? beforeRewind;

    // How many records before NextOffset.
    public int Uncommitted { get; set; }

    public long NextOffset { get; private set; }

    // Of the last record before NextOffset.
    public int? Epoch { get; private set; }

    // Transaction markers may belong to a later epoch.
    public bool IsPastMarkers { get; private set; }

    public long Weight { get; private set; }

    public bool IsPaused { get; set; }

    public bool HasWaiting => waiting.Count > 0;

    public bool NeedsCommit => 2 * Uncommitted >= size;

    // The client accepts a seek only once it has begun to fetch.
    public bool NeedsStart => !isStarted && (HasWaiting || end != null);

    // Nothing runs before this call. `committed` is negative if the group has no offset.
    //
    // A new leader may have replaced the records before that offset. The client checks this at a
    // seek, but not at an assignment. A first record of the same epoch proves that it has not.
    public void Start(long committed, int? epoch, Action seek)
    {
        if (committed > 0 && epoch >= 0
            && !(waiting.TryPeek(out var first) && first.Offset.Value == committed && first.LeaderEpoch == epoch))
        {
            seek();
            waiting.Clear();
            (Weight, end, suspects) = (0, null, size);
        }
        guard.ContinueAt(committed);
        (NextOffset, Epoch, isStarted) = (Math.Max(0, committed), epoch, true);
    }

    public void Add(Record record)
    {
        end = record.IsPartitionEOF ? record.Offset.Value : null;
        if (record.IsPartitionEOF)
        {
            // Records after the partition's present end are newer than any previous owner.
            suspects = Math.Min(suspects, waiting.Count);
            return;
        }
        waiting.Enqueue(record);
        Weight += WeightOf(record);
    }

    public void Fill(Func<ConsumedMessage, Task> submit)
    {
        // Without this wait, each rebalance during an outage would add a window to the runner.
        if (!lingering.IsCompleted || !isStarted)
            return;
        while (Uncommitted + running.Count < size && waiting.TryPeek(out var record) && Admits(record))
        {
            waiting.Dequeue();
            var message = KafkaRecords.ToMessage(record, redelivered: suspects > 0);
            suspects = Math.Max(0, suspects - 1);
            running.Enqueue((record, submit(message)));
        }
    }

    // Moves NextOffset past the settled records at the front.
    public void Advance()
    {
        while (running.TryPeek(out var first))
        {
            var (record, handling) = first;
            if (handling.Exception?.InnerException is UnstorableMessageException)
                log.Skipped(record.Offset.Value, record.Topic, record.Partition.Value);
            else if (!handling.IsCompletedSuccessfully)
                return;
            running.Dequeue();
            Weight -= WeightOf(record);
            Uncommitted++;
            if (record.Offset.Value >= beforeRewind?.Offset)
                beforeRewind = null;
            else if (record.Offset.Value < NextOffset)
                beforeRewind ??= (NextOffset, Epoch);
            (NextOffset, Epoch, IsPastMarkers) = (record.Offset.Value + 1, record.LeaderEpoch, false);
        }
        if (isStarted && Weight == 0 && end is { } offset)
            MoveToEnd(offset);
    }

    public Task WhenSettledAsync() => Task.WhenAll([lingering, .. running.Select(each => each.Handling)]);

    // After a refusal, an offset within the rewind would let a restart go on unchecked.
    private bool Admits(Record record)
    {
        try
        {
            return guard.Admits(record);
        }
        catch (Confluent.Kafka.KafkaException)
        {
            running.Clear();
            if (beforeRewind is { } reached)
                (NextOffset, Epoch, Uncommitted) = (reached.Offset, reached.Epoch, 1);
            throw;
        }
    }

    // Passes transaction markers and aborted records, or follows a log that has shrunk.
    private void MoveToEnd(long offset)
    {
        (end, beforeRewind) = (null, null);
        guard.ContinueAt(offset);
        if (offset < NextOffset)
            Epoch = null;
        if (offset != NextOffset)
            (NextOffset, IsPastMarkers, Uncommitted) = (offset, true, Math.Max(1, Uncommitted));
    }

    // With the constants, one limit bounds both the bytes and the number of records.
    private static long WeightOf(Record record) =>
        1024L + (record.Message.Value?.Length ?? 0) + (record.Message.Key?.Length ?? 0)
        + (record.Message.Headers?.Sum(header => 100L + header.Key.Length + (header.GetValueBytes()?.Length ?? 0)) ?? 0);
}

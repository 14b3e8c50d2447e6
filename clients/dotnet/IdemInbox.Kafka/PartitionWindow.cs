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
internal sealed class PartitionWindow(int size, Task lingering, ILogger log)
{
    private readonly Queue<Record> waiting = [];
    private readonly Queue<(Record Record, Task Handling)> running = [];
    private readonly int size = size;
    private int suspects = size;

    // How many records before NextOffset.
    public int Uncommitted { get; set; }

    public long NextOffset { get; private set; }

    public long Weight { get; private set; }

    public bool IsPaused { get; set; }

    public bool HasWaiting => waiting.Count > 0;

    public bool NeedsCommit => 2 * Uncommitted >= size;

    public void Add(Record record)
    {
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
        if (!lingering.IsCompleted)
            return;
        while (Uncommitted + running.Count < size && waiting.TryDequeue(out var record))
        {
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
            NextOffset = record.Offset.Value + 1;
        }
    }

    public Task WhenSettledAsync() => Task.WhenAll([lingering, .. running.Select(each => each.Handling)]);

    // With the constant, one limit bounds both the bytes and the number of records.
    private static long WeightOf(Record record) => (record.Message.Value?.Length ?? 0) + 4096L;
}

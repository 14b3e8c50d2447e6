using Confluent.Kafka;
using IdemInbox;
using Microsoft.Extensions.Logging.Abstractions;

// Runs what ../../windows.py describes, on the package's own source files.
internal static class WindowScripts
{
    public static string Run(string script)
    {
        var (events, settled) = (new List<string>(), new TaskCompletionSource());
        var guard = new RewindGuard((record, _) =>
        {
            events.Add($"ask {record.Offset}");
            return Task.FromResult(record.Message.Timestamp.UnixTimestampMs < 5);
        }, refuseOldRecords: false, NullLogger.Instance);
        var window = new PartitionWindow(100, Task.CompletedTask, guard, NullLogger.Instance);
        foreach (var words in script.Split(", ").Select(step => step.Split(' ')))
        {
            switch (words[0], words[1..].Select(int.Parse).ToArray())
            {
                case ("record", [var offset, var epoch, var time]):
                    window.Add(new()
                    {
                        TopicPartitionOffset = new("t", 0, offset, epoch),
                        Message = new() { Headers = [], Timestamp = new(time, TimestampType.CreateTime) },
                    });
                    break;
                case ("end", [var offset]):
                    window.Add(new() { Offset = offset, IsPartitionEOF = true });
                    break;
                case ("start", [var offset, var epoch]):
                    window.Start(offset, epoch, () => events.Add("seek"));
                    break;
                default:
                    settled.SetResult();
                    break;
            }
            window.Advance();
            if (window.Uncommitted > 0)
                events.Add($"commit {window.NextOffset} {window.Epoch ?? -1}");
            window.Uncommitted = 0;
            try
            {
                window.Fill(message =>
                {
                    events.Add($"run {message.Properties.Offset}");
                    return settled.Task;
                });
            }
            catch (KafkaException)
            {
                events.Add("error");
            }
        }
        return string.Join(", ", events);
    }

    // Prints the client's log of a public seek and of ours.
    public static void Seek(string address, string topic)
    {
        var settings = new ConsumerConfig
        {
            BootstrapServers = address,
            GroupId = topic,
            EnablePartitionEof = true,
            Debug = "topic",
        };
        using var client = new ConsumerBuilder<byte[]?, byte[]?>(settings)
            .SetLogHandler((_, line) => Console.WriteLine(line.Message)).Build();
        client.Assign(new TopicPartitionOffset(topic, 0, 0));
        client.Consume();
        client.Seek(new(topic, 0, 6, 3));
        client.SeekWithEpoch(new(topic, 0, 7, 3), NullLogger.Instance);
    }
}

using System.Diagnostics;
using Confluent.Kafka;
using Microsoft.Extensions.Logging;
using Client = Confluent.Kafka.IConsumer<byte[]?, byte[]?>;

namespace IdemInbox;

// Feeds a runner from the partitions that a consumer group assigns to this process. One thread
// polls and never waits for the runner, so an outage causes no rebalance.
internal sealed class GroupMember
{
    private static readonly TimeSpan BusyPoll = TimeSpan.FromMilliseconds(10);
    private static readonly TimeSpan IdlePoll = TimeSpan.FromMilliseconds(100);
    private static readonly TimeSpan CommitInterval = TimeSpan.FromMilliseconds(500);
    private static readonly TimeSpan CloseTimeout = TimeSpan.FromSeconds(5);
    private static readonly TimeSpan RejoinDelay = TimeSpan.FromSeconds(1);

    // After this error, the client keeps the partitions but never reads them. It has no code of its own.
    private const string NoOffsets = "Failed to fetch committed offset";

    private readonly ConsumerBuilder<byte[]?, byte[]?> builder;
    private readonly string[] topics;
    private readonly string name;
    private readonly InboxRunner runner;
    private readonly ILogger log;
    private readonly Dictionary<TopicPartition, PartitionWindow> windows = [];
    private readonly Dictionary<TopicPartition, Task> lingering = [];
    private readonly Stopwatch sinceCommit = Stopwatch.StartNew();
    private readonly TaskCompletionSource failure = new(TaskCreationOptions.RunContinuationsAsynchronously);
    private bool hasCommitFailed, mustRejoin;
    private volatile bool isClosing;

    public GroupMember(
        ConsumerBuilder<byte[]?, byte[]?> builder, string[] topics, InboxRunner runner, ILogger log)
    {
        // The client calls these from Consume() and Close(), and then changes the assignment itself,
        // eagerly or incrementally.
        this.builder = builder.SetPartitionsAssignedHandler((_, partitions) => OnAssigned(partitions))
            .SetPartitionsRevokedHandler(OnRevoked).SetPartitionsLostHandler(Release);
        (this.topics, this.runner, this.log) = (topics, runner, log);
        name = string.Join(", ", topics);
        runner.ReportSourceWaiting(name);
    }

    // Pausing discards what the client has fetched, and resuming can take a second. So records are
    // read well ahead of each window, up to this weight.
    private int ReadAhead => Math.Max(4 << 20, (32 << 20) / windows.Count);

    public async Task RunAsync(CancellationToken stopping)
    {
        var polling = Task.CompletedTask;
        try
        {
            await runner.WaitUntilReadyAsync(stopping);
            polling = Task.Factory.StartNew(
                () => Consume(stopping), CancellationToken.None, TaskCreationOptions.LongRunning,
                TaskScheduler.Default);
            await Task.WhenAny(polling, failure.Task).Unwrap().WaitAsync(stopping);
        }
        catch (Exception error) when (stopping.IsCancellationRequested || error is RunnerStoppingException)
        {
            // What is unsettled stays uncommitted, for the next owner.
        }
        finally
        {
            await runner.StopAsync(CancellationToken.None);
            isClosing = true;
            // Without a broker, the last commit would wait for the session's timeout.
            await polling.EndsWithinAsync(CloseTimeout, CancellationToken.None);
        }
    }

    private void Consume(CancellationToken stopping)
    {
        do
        {
            mustRejoin = false;
            windows.Clear();
            JoinAndPoll(stopping);
        }
        while (mustRejoin && !isClosing && !stopping.WaitHandle.WaitOne(RejoinDelay));
    }

    private void JoinAndPoll(CancellationToken stopping)
    {
        using var client = builder.Build();
        client.Subscribe(topics);
        while (!isClosing && !mustRejoin)
        {
            Read(client);
            foreach (var window in windows.Values)
                window.Advance();
            if (sinceCommit.Elapsed >= CommitInterval
                || (!hasCommitFailed && windows.Values.Any(window => window.NeedsCommit)))
                Commit(client);
            if (!stopping.IsCancellationRequested && !failure.Task.IsCompleted)
                foreach (var window in windows.Values)
                    window.Fill(SubmitAsync);
            LimitReading(client);
        }
        client.Close();
    }

    private void Read(Client client)
    {
        try
        {
            var record = client.Consume(windows.Values.Any(window => window.HasWaiting) ? BusyPoll : IdlePoll);
            var started = Stopwatch.GetTimestamp();
            while (record != null)
            {
                if (windows.TryGetValue(record.TopicPartition, out var window))
                {
                    window.Add(record);
                    if (window.Weight > ReadAhead)
                        return;
                }
                record = Stopwatch.GetElapsedTime(started) < BusyPoll ? client.Consume(0) : null;
            }
        }
        catch (ConsumeException error)
        {
            Report(error.Error);
        }
    }

    private void LimitReading(Client client)
    {
        foreach (var (partition, window) in windows)
        {
            if (!window.IsPaused && window.Weight > ReadAhead)
            {
                client.Pause([partition]);
                window.IsPaused = true;
            }
            else if (window.IsPaused && window.Weight <= ReadAhead / 2)
            {
                client.Resume([partition]);
                window.IsPaused = false;
            }
        }
    }

    private async Task SubmitAsync(ConsumedMessage message)
    {
        try
        {
            await runner.HandleAsync(message);
        }
        catch (Exception error) when (error is not UnstorableMessageException)
        {
            // No offset can pass a record that is neither processed nor stored, so consuming ends.
            failure.TrySetException(error);
            throw;
        }
    }

    private void Commit(Client client)
    {
        var offsets = windows.Where(each => each.Value.Uncommitted > 0)
            .Select(each => new TopicPartitionOffset(each.Key, each.Value.NextOffset)).ToList();
        if (offsets.Count == 0)
            return;
        Error? error = null;
        try
        {
            client.Commit(offsets);
        }
        catch (TopicPartitionOffsetException partial)
        {
            error = partial.Results.First(each => each.Error.IsError).Error;
            offsets = [.. partial.Results.Where(each => !each.Error.IsError).Select(each => each.TopicPartitionOffset)];
        }
        catch (KafkaException refusal)
        {
            error = refusal.Error;
            offsets = [];
        }
        foreach (var committed in offsets)
            windows[committed.TopicPartition].Uncommitted = 0;
        sinceCommit.Restart();
        hasCommitFailed = error is not null;
        if (error is null)
            runner.ReportSourceReady(name);
        else if (error.Code is not (
            ErrorCode.RebalanceInProgress or ErrorCode.IllegalGeneration or ErrorCode.UnknownMemberId))
            Report(error);
    }

    // The client recovers from every other error by itself.
    private void Report(Error error)
    {
        mustRejoin |= error.Reason.StartsWith(NoOffsets, StringComparison.Ordinal);
        if (error.IsFatal || error.Code is ErrorCode.Local_Fatal or ErrorCode.Local_AutoOffsetReset)
            failure.TrySetException(new KafkaException(error));
        else
            runner.ReportSourceError(new KafkaException(error), name);
    }

    private void OnAssigned(List<TopicPartition> partitions)
    {
        foreach (var partition in partitions)
        {
            lingering.Remove(partition, out var earlier);
            windows[partition] = new(Math.Max(100, 10 * runner.Slots), earlier ?? Task.CompletedTask, log);
        }
        log.Assigned(runner.Name, windows.Count, name);
        runner.ReportSourceReady(name);
    }

    private void OnRevoked(Client client, List<TopicPartitionOffset> partitions)
    {
        foreach (var window in windows.Values)
            window.Advance();
        Commit(client);
        Release(client, partitions);
    }

    // The runner finishes what it has. The inbox decides between it and the next owner.
    private void Release(Client client, List<TopicPartitionOffset> partitions)
    {
        foreach (var partition in partitions.Select(each => each.TopicPartition))
        {
            if (!windows.Remove(partition, out var window))
                continue;
            lingering[partition] = window.WhenSettledAsync();
            if (window.IsPaused)    // a pause would outlast the assignment
                client.Resume([partition]);
        }
    }
}

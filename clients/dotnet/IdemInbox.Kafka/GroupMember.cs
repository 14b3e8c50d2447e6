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
    private static readonly TimeSpan OffsetsTimeout = TimeSpan.FromSeconds(3);

    // After this error, the client keeps the partitions but never reads them. It has no code of its own.
    private const string NoOffsets = "Failed to fetch committed offset";
    private const ErrorCode UnknownTopicId = (ErrorCode)100;

    private readonly ConsumerBuilder<byte[]?, byte[]?> builder;
    private readonly string[] topics;
    private readonly MemberStatus status;
    private readonly InboxRunner runner;
    private readonly ILogger log;
    private readonly Dictionary<TopicPartition, PartitionWindow> windows = [];
    private readonly Dictionary<TopicPartition, Task> lingering = [];
    private readonly Stopwatch sinceCommit = Stopwatch.StartNew();
    private readonly TaskCompletionSource failure = new(TaskCreationOptions.RunContinuationsAsynchronously);
    private Task lastLookup = Task.CompletedTask;
    private long startDue, refetchDue;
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
        status = new(runner, topics, windows.Keys, log);
        runner.ReportSourceWaiting(status.Name);
    }

    public bool RefusesOldRecords { get; init; }

    public bool EndsAtReset { get; init; }

    // Under group.protocol=consumer, a member that gets no partition is not told that it has joined.
    public bool JoinsSilently { get; init; }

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
            Drop([.. windows.Keys]);
            JoinAndPoll(stopping);
        }
        while (mustRejoin && !isClosing && !stopping.WaitHandle.WaitOne(RejoinDelay));
    }

    private void JoinAndPoll(CancellationToken stopping)
    {
        using var client = builder.Build();
        client.Subscribe(topics);
        Poll(client, stopping);
        client.Close();
    }

    private void Poll(Client client, CancellationToken stopping)
    {
        using var admin = new DependentAdminClientBuilder(client.Handle).Build();
        while (!isClosing && !mustRejoin)
        {
            Read(client);
            StartWindows(client);
            foreach (var window in windows.Values)
                window.Advance();
            if (sinceCommit.Elapsed >= CommitInterval
                || (!hasCommitFailed && windows.Values.Any(window => window.NeedsCommit)))
                Commit(client);
            if (!stopping.IsCancellationRequested && !failure.Task.IsCompleted)
                FillWindows();
            LimitReading(client);
            UpdateStatus(client, admin);
        }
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
                    status.FailedPartitions.Remove(record.TopicPartition);
                    window.Add(record);
                    if (window.Weight > ReadAhead)
                        return;
                }
                record = Stopwatch.GetElapsedTime(started) < BusyPoll ? client.Consume(0) : null;
            }
        }
        catch (ConsumeException error)
        {
            Report(error.Error, error.ConsumerRecord?.TopicPartition);
        }
    }

    private void StartWindows(Client client)
    {
        var partitions = windows.Where(each => each.Value.NeedsStart).Select(each => each.Key).ToList();
        if (partitions.Count == 0 || Environment.TickCount64 < startDue)
            return;
        try
        {
            foreach (var each in Committed(client, partitions))
                windows[each.TopicPartition].Start(each.Offset, each.LeaderEpoch, () => client.SeekWithEpoch(each, log));
        }
        catch (KafkaException refusal)
        {
            PostponeStart(refusal.Error);
        }
    }

    private List<TopicPartitionOffset> Committed(Client client, List<TopicPartition> partitions)
    {
        try
        {
            return client.Committed(partitions, OffsetsTimeout);
        }
        catch (TopicPartitionOffsetException partial)
        {
            PostponeStart(partial.Results.First(each => each.Error.IsError).Error);
            return [.. partial.Results.Where(each => !each.Error.IsError).Select(each => each.TopicPartitionOffset)];
        }
    }

    private void PostponeStart(Error error)
    {
        startDue = Environment.TickCount64 + (long)RejoinDelay.TotalMilliseconds;
        Report(error);
    }

    private void UpdateStatus(Client client, IAdminClient admin)
    {
        if (JoinsSilently && !status.IsMember)
            status.IsMember = client.HasJoined(log);
        if (Environment.TickCount64 >= refetchDue)
        {
            refetchDue = Environment.TickCount64 + MemberStatus.CheckMilliseconds;
            // After a pause, the client reports the error again, or else an idle partition's end.
            foreach (var partition in status.FailedPartitions.Keys.Where(each => !windows[each].IsPaused))
            {
                SetPaused(client, partition, true);
                SetPaused(client, partition, false);
            }
        }
        status.CheckATopic(admin);
        status.Show();
    }

    private void LimitReading(Client client)
    {
        foreach (var (partition, window) in windows)
            if (window.IsPaused ? window.Weight <= ReadAhead / 2 : window.Weight > ReadAhead)
                SetPaused(client, partition, !window.IsPaused);
    }

    private void SetPaused(Client client, TopicPartition partition, bool isPaused)
    {
        windows[partition].IsPaused = isPaused;
        try
        {
            if (isPaused)
                client.Pause([partition]);
            else
                client.Resume([partition]);
        }
        catch (TopicPartitionException)
        {
            mustRejoin = true;  // the topic has been deleted, and a pause could outlast that
        }
    }

    private void FillWindows()
    {
        try
        {
            foreach (var window in windows.Values)
                window.Fill(SubmitAsync);
        }
        catch (Exception error) when (error is KafkaException or RunnerStoppingException)
        {
            failure.TrySetException(error);
        }
    }

    // One at a time, because a new group asks about all its partitions at once.
    private Task<bool> MayHaveForgottenAsync(ConsumeResult<byte[]?, byte[]?> record, bool hasOffset)
    {
        var message = KafkaRecords.ToMessage(record, redelivered: false);
        // A new consumer may read a topic's whole past.
        async Task<bool> AskAsync() =>
            await runner.MayHaveForgottenAsync(message) && (hasOffset || !await runner.HasForgottenNothingAsync());
        var lookup = lastLookup.ContinueWith(_ => AskAsync(), TaskScheduler.Default).Unwrap();
        lastLookup = lookup;
        return lookup;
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

    // With too early an epoch, the client goes back to the markers, or ends if it may not reset.
    private TopicPartitionOffset OffsetToCommit(TopicPartition partition, PartitionWindow window) =>
        new(partition, window.NextOffset, window.IsPastMarkers && EndsAtReset ? null : window.Epoch);

    private void Commit(Client client)
    {
        var offsets = windows.Where(each => each.Value.Uncommitted > 0)
            .Select(each => OffsetToCommit(each.Key, each.Value)).ToList();
        if (offsets.Count == 0)
            return;
        Dictionary<TopicPartition, Error> errors = [];
        try
        {
            client.Commit(offsets);
        }
        catch (TopicPartitionOffsetException partial)
        {
            errors = partial.Results.Where(each => each.Error.IsError)
                .ToDictionary(each => each.TopicPartition, each => each.Error);
        }
        catch (KafkaException refusal)
        {
            errors = offsets.ToDictionary(each => each.TopicPartition, _ => refusal.Error);
        }
        foreach (var committed in offsets.Select(each => each.TopicPartition).Except(errors.Keys))
            windows[committed].Uncommitted = 0;
        sinceCommit.Restart();
        hasCommitFailed = errors.Count > 0;
        if (!hasCommitFailed)
            status.NoteSuccess();
        foreach (var (partition, error) in errors)
            NoteRefusedCommit(partition, error);
    }

    private void NoteRefusedCommit(TopicPartition partition, Error error)
    {
        switch (error.Code)
        {
            case ErrorCode.UnknownTopicOrPart or UnknownTopicId:
                Drop([.. windows.Keys]);    // the offset would skip the records of a new topic
                mustRejoin = true;
                Report(error, partition);
                break;
            case ErrorCode.TopicAuthorizationFailed:
                Report(error, partition);
                break;
            case not (ErrorCode.RebalanceInProgress or ErrorCode.IllegalGeneration or ErrorCode.UnknownMemberId):
                Report(error);
                break;
        }
    }

    // The client recovers from every other error by itself.
    private void Report(Error error, TopicPartition? origin = null)
    {
        mustRejoin |= error.Reason.StartsWith(NoOffsets, StringComparison.Ordinal);
        if (error.IsFatal || error.Code is ErrorCode.Local_Fatal or ErrorCode.Local_AutoOffsetReset)
            failure.TrySetException(new KafkaException(error));
        else
            status.NoteError(error, origin);
    }

    private void OnAssigned(List<TopicPartition> partitions)
    {
        foreach (var partition in partitions)
        {
            lingering.Remove(partition, out var earlier);
            var guard = new RewindGuard(MayHaveForgottenAsync, RefusesOldRecords, log);
            windows[partition] = new(Math.Max(100, 10 * runner.Slots), earlier ?? Task.CompletedTask, guard, log);
        }
        log.Assigned(runner.Name, windows.Count, status.Name);
        status.NoteSuccess();
    }

    private void OnRevoked(Client client, List<TopicPartitionOffset> partitions)
    {
        foreach (var window in windows.Values)
            window.Advance();
        Commit(client);
        Release(client, partitions);
    }

    private void Release(Client client, List<TopicPartitionOffset> offsets)
    {
        var partitions = offsets.ConvertAll(each => each.TopicPartition);
        foreach (var partition in partitions.Where(each => windows.GetValueOrDefault(each)?.IsPaused == true))
            SetPaused(client, partition, false);    // a pause would outlast the assignment
        Drop(partitions);
    }

    // The runner finishes what it has. The inbox decides between it and the next owner.
    private void Drop(List<TopicPartition> partitions)
    {
        foreach (var partition in partitions)
        {
            status.FailedPartitions.Remove(partition);
            if (windows.Remove(partition, out var window))
                lingering[partition] = window.WhenSettledAsync();
        }
        status.IsMember = windows.Count > 0;
    }
}

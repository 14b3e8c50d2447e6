using Confluent.Kafka;
using Microsoft.Extensions.Logging;

namespace IdemInbox;

// Publishes with delivery reports, and reports whether the cluster can be reached.
internal sealed class KafkaPublisher : IBrokerPublisher, IDisposable
{
    public const string Source = "Kafka";

    private const ErrorCode InvalidDifferentRecord = (ErrorCode)(-138);

    private static readonly TimeSpan WatchInterval = TimeSpan.FromSeconds(1);
    private static readonly TimeSpan ProbeTimeout = TimeSpan.FromSeconds(5);

    private readonly LastingProducer batching, single;
    private volatile Error? lastError;
    private volatile bool isInDoubt = true, isAway;

    public KafkaPublisher(
        Dictionary<string, string> settings, TimeSpan publishTimeout,
        Action<IClient, string>? refreshToken, ILogger log)
    {
        // The client should give up before the runner does. Otherwise each of the runner's retries
        // would add a copy to the client's queue.
        if (publishTimeout > TimeSpan.Zero && !settings.ContainsKey("delivery.timeout.ms"))
            settings.TryAdd(
                "message.timeout.ms", $"{(int)Math.Clamp(0.9 * publishTimeout.TotalMilliseconds, 2, 300_000)}");
        batching = new(settings, preferIdempotence: true, NoteError, refreshToken, log);
        single = new(
            new(settings) { ["batch.num.messages"] = "1" }, preferIdempotence: false, NoteError, refreshToken, log);
        batching.Connect();     // so that a bad setting shows at the start
    }

    // So many that those for a partition without a leader leave room for the others.
    public int Concurrency => 1000;

    public bool HasPartitions => true;

    public bool IsConnected => !isAway;

    public async Task<bool> PublishAsync(UnsentMessage message, CancellationToken cancellation)
    {
        var record = KafkaRecords.ToRecord(message, OutgoingHeaders.ToPublish(message));
        try
        {
            var report = batching.DeliverAsync(message.Destination, record, cancellation);
            // From a fatal error until it is replaced, the client refuses each message at once. It
            // gives that error's code, such as that of a refused producer id, but not as fatal.
            var wasRefused = report.IsFaulted;
            try
            {
                await report;
            }
            catch (KafkaException failure) when (wasRefused || MayBeShared(failure.Error))
            {
                await single.DeliverAsync(message.Destination, record, cancellation);
            }
            return true;
        }
        catch (KafkaException refusal) when (IsRefusal(refusal.Error))
        {
            throw new InvalidMessageException(refusal.Message, refusal);
        }
    }

    // The error handler of both clients.
    public void NoteError(Error error)
    {
        if (error.Code != ErrorCode.Local_AllBrokersDown)    // which does not say why
            lastError = error;
        isInDoubt = true;
    }

    // The clients report harmless disconnections too, and never a recovery. So this asks.
    public async Task WatchDuringAsync(
        Task work, Action<Exception, string> reportError, Action<string> reportReady)
    {
        do
        {
            batching.DiscardBrokenClient();
            single.DiscardBrokenClient();
            if (!isInDoubt)
                continue;
            isInDoubt = false;
            try
            {
                await Task.Factory.StartNew(
                    () => batching.Probe(ProbeTimeout), CancellationToken.None, TaskCreationOptions.LongRunning,
                    TaskScheduler.Default);
                (lastError, isAway) = (null, false);
                reportReady(Source);
            }
            catch (KafkaException error)
            {
                isInDoubt = isAway = true;
                reportError(new KafkaException(lastError ?? error.Error), Source);
            }
        }
        while (!await work.EndsWithinAsync(WatchInterval));
        await work;
    }

    public void Dispose()
    {
        batching.Dispose();
        single.Dispose();
    }

    // No retry of the same message can succeed.
    private static bool IsRefusal(Error error) => error.Code is ErrorCode.MsgSizeTooLarge
        or ErrorCode.InvalidRecord or ErrorCode.InvalidTimestamp or ErrorCode.TopicException;

    // Whether it can be due to the rest of the batch, or to idempotence.
    private static bool MayBeShared(Error error) => IsRefusal(error) || error.IsFatal
        || error.Code is InvalidDifferentRecord or ErrorCode.InvalidMsg or ErrorCode.RecordListTooLarge
            or ErrorCode.UnsupportedForMessageFormat or ErrorCode.Local_Fatal or ErrorCode.Local_PurgeQueue;
}

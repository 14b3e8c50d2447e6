using Confluent.Kafka;
using Microsoft.Extensions.Logging;

namespace IdemInbox;

// Publishes with delivery reports, and reports whether the cluster can be reached.
internal sealed class KafkaPublisher : IDisposable
{
    public const string Source = "Kafka";

    private static readonly TimeSpan WatchInterval = TimeSpan.FromSeconds(1);
    private static readonly TimeSpan ProbeTimeout = TimeSpan.FromSeconds(5);

    private readonly ProducerBuilder<byte[]?, byte[]?> builder;

    // A client must not be disposed of during a call.
    private readonly Lock producing = new(), probing = new();
    private IProducer<byte[]?, byte[]?> client;
    private volatile Error? lastError;
    private volatile bool isInDoubt = true, isBroken;

    public KafkaPublisher(
        Dictionary<string, string> settings, TimeSpan publishTimeout,
        Action<IClient, string>? refreshToken, ILogger log)
    {
        // The client should give up before the runner does. Otherwise each of the runner's retries
        // would add a copy to the client's queue.
        if (publishTimeout > TimeSpan.Zero && !settings.ContainsKey("delivery.timeout.ms"))
            settings.TryAdd(
                "message.timeout.ms", $"{(int)Math.Clamp(0.9 * publishTimeout.TotalMilliseconds, 1, 300_000)}");
        builder = new ProducerBuilder<byte[]?, byte[]?>(settings)
            .SetErrorHandler((_, error) => NoteError(error))
            .SetLogHandler((_, line) => log.FromClient(line))
            .SetOAuthBearerTokenRefreshHandler(refreshToken);
        client = builder.Build();
    }

    public async Task PublishAsync(UnsentMessage message, CancellationToken cancellation)
    {
        var record = KafkaRecords.ToRecord(message);
        try
        {
            Task report;
            lock (producing)
                report = client.ProduceAsync(message.Destination, record, cancellation);
            await report;
        }
        catch (KafkaException refusal) when (refusal.Error.Code is ErrorCode.MsgSizeTooLarge
            or ErrorCode.InvalidRecord or ErrorCode.InvalidTimestamp or ErrorCode.TopicException)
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
        if (error.IsFatal)
            isBroken = true;
    }

    // The clients report harmless disconnections too, and never a recovery. So this asks.
    public async Task WatchDuringAsync(
        Task work, Action<Exception, string> reportError, Action<string> reportReady)
    {
        do
        {
            if (isBroken)
                ReplaceClient();
            if (!isInDoubt)
                continue;
            isInDoubt = false;
            try
            {
                await Task.Factory.StartNew(
                    Probe, CancellationToken.None, TaskCreationOptions.LongRunning, TaskScheduler.Default);
                lastError = null;
                reportReady(Source);
            }
            catch (KafkaException error)
            {
                isInDoubt = true;
                reportError(new KafkaException(lastError ?? error.Error), Source);
            }
        }
        while (!await work.EndsWithinAsync(WatchInterval));
        await work;
    }

    // What is unconfirmed stays in the outbox.
    public void Dispose()
    {
        lock (probing)
            lock (producing)
                client.Dispose();
    }

    private void Probe()
    {
        lock (probing)
        {
            using var admin = new DependentAdminClientBuilder(client.Handle).Build();
            admin.GetMetadata(ProbeTimeout);
        }
    }

    private void ReplaceClient()
    {
        lock (producing)
        {
            client.Dispose();
            isBroken = false;
            client = builder.Build();
        }
    }
}

using System.Collections.Concurrent;
using System.Diagnostics;
using Microsoft.Extensions.Logging;
using Microsoft.Extensions.Logging.Abstractions;

namespace IdemInbox;

// Runs the runner's retry loop and dispatcher for an application that has its own loop. An object serves one call.
internal sealed class OwnLoopWork
{
    private const int MostErrors = 100;

    // Between the takes of one sweep, while the database sorts a backlog.
    private static readonly TimeSpan SweepInterval = TimeSpan.FromMilliseconds(50);

    private readonly Service service;
    private readonly Slots slots;
    private readonly Destinations destinations;
    private readonly Dispatcher dispatcher;
    private readonly RetryLoop retryLoop;

    private OwnLoopWork(IDriver driver, string consumer, ILogger logger, InboxConsumerOptions options, ServiceHost host)
    {
        service = new(driver, consumer, logger, new()
        {
            Host = host,
            Schema = options.Schema,
            Fingerprint = options.Fingerprint,
            Publisher = options.Publisher,
            PublishTimeout = options.PublishTimeout,
            SweepAfter = options.SweepAfter,
            Interval = options.Interval,
            TimeLimit = TimeSpan.FromDays(1),   // the longest there is, since limits are up to the application
            Grace = TimeSpan.Zero,
        });
        slots = new(service.Options.Slots!.Value);
        destinations = new(service);
        dispatcher = new(service, destinations, isRelay: false);
        var messages = new PendingMessages(service);
        var storing = new Storing(service, messages);
        retryLoop = new(service, messages, storing, slots, new(service, storing, new(service, destinations, dispatcher)),
            new(hasOneSlot: false), new(storing.CountClosedAsync), dispatcher);
    }

    // Ends only by being cancelled, or if the inbox is too old.
    public static async Task RunAsync(
        IDriver driver, string consumer, ILogger logger, InboxConsumerOptions options, CancellationToken cancellation)
    {
        var work = new OwnLoopWork(driver, consumer, logger, options, ServiceHost.OwnLoop);
        var service = work.service;
        await service.Lifetime.PersistAsync(() => service.Inbox.LocateAsync(cancellation), cancellation);
        var loops = Task.WhenAll(work.retryLoop.RunAsync(), work.dispatcher.RunAsync());
        await Task.Delay(Timeout.Infinite, cancellation).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        await service.StopAsync(
            () => Task.WhenAll(work.slots.WhenIdleAsync(), loops), work.destinations.Performer, CancellationToken.None);
        cancellation.ThrowIfCancellationRequested();
    }

    // Returns how many letters were processed.
    public static async Task<int> RetryDueAsync(
        IDriver driver, string consumer, ILogger logger, InboxConsumerOptions options, int limit, CancellationToken cancellation)
    {
        var work = new OwnLoopWork(driver, consumer, logger, options, ServiceHost.OwnCall);
        var processed = 0;
        await work.CallAsync(async () => processed = await work.retryLoop.RunInTurnAsync(limit), cancellation);
        return processed;
    }

    // Returns how many messages were published, or throws the publisher's errors.
    public static async Task<int> SweepAsync(
        IDriver driver, string consumer, InboxConsumerOptions options, CancellationToken cancellation)
    {
        ArgumentNullException.ThrowIfNull(options.Publisher, "publish");
        var work = new OwnLoopWork(
            driver, consumer, NullLogger.Instance, options with { Interval = SweepInterval }, ServiceHost.OwnCall);
        var (published, errors, sinceSuccess) = (0, new ConcurrentQueue<Exception>(), Stopwatch.StartNew());
        work.destinations.OnEnded = error =>
        {
            if (error == null)
            {
                published++;
                sinceSuccess.Restart();
                return;
            }
            if (errors.Count < MostErrors)
                errors.Enqueue(error);
            // Otherwise a broker that is down would keep the caller for one timeout per message.
            if (sinceSuccess.Elapsed >= options.PublishTimeout)
                _ = work.service.Lifetime.StopAsync();
        };
        await work.CallAsync(work.dispatcher.RunAsync, cancellation);
        return errors.IsEmpty ? published : throw new AggregateException("Some messages were not published.", errors);
    }

    private async Task CallAsync(Func<Task> call, CancellationToken cancellation)
    {
        await service.Inbox.LocateAsync(cancellation);
        try
        {
            using var link = cancellation.Register(service.Abort);
            await call();
        }
        finally
        {
            service.Abort();
            service.Log.Flush(all: true);
        }
        cancellation.ThrowIfCancellationRequested();
    }
}

using System.Transactions;
using Microsoft.Extensions.Logging;
using Npgsql;

namespace IdemInbox;

/// <summary>
/// Runs one consumer's handler once per message, for any broker or webhook. When
/// <see cref="HandleAsync"/> returns, the message is processed or stored, so always acknowledge it.
/// Stored messages are retried on the database's schedule. Thread-safe.
/// </summary>
public sealed class InboxRunner : IAsyncDisposable, IDisposable, IHasInbox
{
    private readonly Service service;
    private readonly Startup startup;
    private readonly Slots slots;
    private readonly PendingMessages messages;
    private readonly Destinations destinations;
    private readonly Tries tries;
    private readonly Deliveries deliveries;
    private readonly DueWork dueWork;
    private Task background = Task.CompletedTask;

    /// <summary>For an application without a host; others call AddIdemInboxRunner().</summary>
    /// <param name="database">The database with the inbox.</param>
    /// <param name="name">The subscriber's name.</param>
    /// <param name="handler">Does the work of new messages and of retries.</param>
    /// <param name="logger">Gets each cause of failure once, and then its count.</param>
    /// <param name="options">Null uses the defaults.</param>
    public InboxRunner(
        NpgsqlDataSource database, string name, InboxHandler handler, ILogger logger,
        InboxRunnerOptions? options = null)
        : this(new DataSourceDriver(database, handler, null), name, logger, options ?? new())
    {
    }

    internal InboxRunner(IDriver driver, string name, ILogger logger, InboxRunnerOptions options)
    {
        service = new(driver, name, logger, options);
        slots = new(Slots);
        messages = new(service);
        destinations = new(service);
        var dispatcher = new Dispatcher(service, destinations, isRelay: false);
        var outbox = new HandlerOutbox(service, destinations, dispatcher);
        var storing = new Storing(service, messages);
        var catchUp = new CatchUp(hasOneSlot: Slots == 1);
        var pacing = new Pacing(storing.CountClosedAsync);
        tries = new(service, storing, outbox);
        var retryLoop = new RetryLoop(service, messages, storing, slots, tries, catchUp, pacing, dispatcher);
        var maintenance = new Maintenance(service, slots);
        startup = new(service, async waiting =>
        {
            await service.Inbox.StartAsync(waiting);
            StartedRunners.Add(service, driver.HandlerMethod);
            background = Task.WhenAll(
                retryLoop.RunAsync(), dispatcher.RunAsync(), maintenance.RunAsync(), service.KeepHouseAsync());
        });
        deliveries = new(
            service, startup, messages, storing, slots, tries, retryLoop, catchUp, pacing, outbox);
        dueWork = new(service, startup, maintenance, retryLoop, dispatcher);
    }

    /// <summary>The subscriber's name.</summary>
    public string Name => service.Name;

    /// <summary>How many handlers run at once. Let the broker prefetch twice as many.</summary>
    public int Slots => service.Options.Slots!.Value;

    /// <summary>How long the runner waits for the publisher to confirm a message.</summary>
    public TimeSpan PublishTimeout => service.Options.PublishTimeout;

    /// <summary>The current state, for a probe. Reading it does no I/O.</summary>
    public RunnerStatus Status => service.Health.Status;

    /// <summary>What has been published and performed so far. Reading it does no I/O.</summary>
    public OutboxMetrics OutboxMetrics => destinations.Tally.Snapshot();

    InboxLocation IHasInbox.Location => service.Location;

    internal bool IsPolling => service.Options.Polling;

    /// <summary>For a source: sets the publisher, unless the runner already has one.</summary>
    public void SetDefaultPublisher(UnsentMessagePublisher publisher) =>
        service.SetDefaultPublisher(publisher);

    /// <summary>
    /// For a source, before the start: the names that it reads, or patterns that begin with ^. The runner
    /// then parks a stored message whose <see cref="InboxProperties.Topic"/> is none of its sources'.
    /// </summary>
    public void AddSourceTopics(IEnumerable<string> topics)
    {
        ArgumentNullException.ThrowIfNull(topics);
        foreach (var topic in topics)
            service.Topics.Add(topic);
    }

    /// <summary>For a source: logs why it waits for its broker, and counts the repeats.</summary>
    public void ReportSourceError(Exception error) => ReportSourceError(error, "");

    /// <summary>For one of several sources: logs why it waits, and shows that in the status.</summary>
    public void ReportSourceError(Exception error, string source) =>
        service.Health.SourceFailed(source, error);

    /// <summary>For a source that has not connected yet: shows that in the status.</summary>
    public void ReportSourceWaiting(string source = "") => service.Health.SourceWaits(source);

    /// <summary>For a source: ends the waiting or the error that it has reported.</summary>
    public void ReportSourceReady(string source = "") => service.Health.SourceIsReady(source);

    /// <summary>For a source that works only in part: the status is ready, and shows the detail.</summary>
    public void ReportSourceReady(string source, string? detail) =>
        service.Health.SourceIsReady(source, detail);

    /// <summary>
    /// For a source that reads messages again: whether this one could take effect twice, because it
    /// has no record, and no timestamp within the retention. Waits while the database is away.
    /// </summary>
    /// <exception cref="RunnerStoppingException">The runner was stopped meanwhile.</exception>
    public async Task<bool> MayHaveForgottenAsync(
        ConsumedMessage message, CancellationToken cancellation = default)
    {
        Validate(message);
        var arrival = messages.Identify(message);
        return await AskAsync((retention, token) => retention.MayHaveForgottenAsync(arrival, token), cancellation);
    }

    /// <summary>
    /// Finds the inbox, waits until a claim would work, and starts the retry loop and the dispatcher.
    /// The first message does this too.
    /// </summary>
    /// <exception cref="InvalidOperationException">
    /// There is no inbox, or it is too old, or there are several and no Schema, or a running runner has this
    /// consumer and another handler.
    /// </exception>
    /// <exception cref="RunnerStoppingException">The runner was stopped meanwhile.</exception>
    public Task StartAsync(CancellationToken cancellation = default) =>
        startup.StartAsync(cancellation);

    /// <summary>Starts without waiting. A refusal is logged, and shown by the status.</summary>
    public void StartInBackground() => startup.StartInBackground();

    /// <summary>
    /// Returns once a claim would work. Call it before each subscription to a broker that limits
    /// deliveries.
    /// </summary>
    public Task WaitUntilReadyAsync(CancellationToken cancellation = default) =>
        service.Lifetime.WhileRunningAsync(async waiting =>
        {
            await startup.WaitAsync(waiting);
            await service.Inbox.WaitAsync(waiting);
        }, cancellation);

    /// <summary>
    /// Processes a message, or else stores it. Waits while all slots are busy or the database is
    /// away. A message that is <see cref="ConsumedMessage.Redelivered"/> is stored first, so that
    /// its tries are counted even if it kills the process. Messages with the same key take effect in
    /// the order of the calls, which need not be awaited one by one.
    /// </summary>
    /// <param name="message">Not a position of a stream; those need an InboxConsumer.</param>
    /// <param name="cancellation">Ends the waiting, but not a running handler.</param>
    /// <exception cref="RunnerStoppingException">Leave the message unacknowledged.</exception>
    /// <exception cref="UnstorableMessageException">Reject it without requeueing.</exception>
    /// <exception cref="NpgsqlException">Without Polling: the database is still away after the TimeLimit.</exception>
    public Task HandleAsync(ConsumedMessage message, CancellationToken cancellation = default)
    {
        Validate(message);
        return service.Lifetime.WhileRunningAsync(
            waiting => deliveries.HandleAsync(message, waiting), cancellation);
    }

    /// <summary>
    /// Stores a message and returns without waiting for the handler, as a webhook should. Only a
    /// message that is too large to store is processed first.
    /// </summary>
    /// <exception cref="NpgsqlException">The database is away. Answer with an error.</exception>
    /// <inheritdoc cref="HandleAsync"/>
    public Task ReceiveAsync(ConsumedMessage message, CancellationToken cancellation = default)
    {
        Validate(message);
        return service.Lifetime.WhileRunningAsync(
            waiting => deliveries.ReceiveAsync(message, waiting), cancellation);
    }

    /// <summary>
    /// Without <see cref="InboxRunnerOptions.Polling"/>: does the retries, received messages, sends and effects
    /// that are due. It interrupts nothing, so a try begins only while the TimeLimit and 3 seconds remain, and
    /// also the PublishTimeout if the runner can send. Calls may overlap.
    /// </summary>
    /// <param name="time">It returns within this time.</param>
    /// <param name="cancellation">Begins no more work, and throws once the running work has ended.</param>
    /// <returns>True once nothing more can be taken, and false if the time has run out.</returns>
    /// <exception cref="ArgumentOutOfRangeException">The time is too short to begin anything.</exception>
    /// <exception cref="InvalidOperationException">Polling is on, or the start was refused.</exception>
    /// <exception cref="NpgsqlException">The database was away until the time ran out.</exception>
    /// <exception cref="RunnerStoppingException">It was stopped meanwhile.</exception>
    public Task<bool> RunDueAsync(TimeSpan time, CancellationToken cancellation = default) =>
        dueWork.RunAsync(time, cancellation);

    /// <summary>
    /// For tests: claims a message, runs the handler and commits, or throws the handler's exception.
    /// It starts no loop, stores no failure, publishes nothing and performs no effect.
    /// </summary>
    /// <exception cref="InvalidMessageException">There is no id, or FindId or FindKey failed.</exception>
    public async Task<InboxTryResult> TryOnceAsync(
        ConsumedMessage message, CancellationToken cancellation = default)
    {
        Validate(message);
        var arrival = messages.Identify(message);
        if (arrival.Error != null)
            throw arrival.Error;
        await service.Inbox.CheckOnceAsync(cancellation);
        return await tries.RunOnceAsync(messages.Of(arrival.Message), cancellation);
    }

    /// <summary>
    /// Takes no more messages, gives handlers and effects the grace period, and cancels the rest.
    /// </summary>
    /// <param name="cancellation">Cuts the grace period short.</param>
    public Task StopAsync(CancellationToken cancellation = default) => service.StopAsync(
        () => Task.WhenAll(slots.WhenIdleAsync(), background), destinations.Performer, cancellation);

    /// <summary>Stops the runner.</summary>
    public async ValueTask DisposeAsync() => await StopAsync();

    /// <summary>Cancels all work without waiting for it. Call StopAsync first.</summary>
    public void Dispose() => service.Abort();

    internal Task StartWithHostAsync(CancellationToken cancellation) =>
        startup.StartWithHostAsync(cancellation);

    internal void RequirePolling(string source) => service.RequirePolling(source);

    internal Task<bool> HasForgottenNothingAsync() =>
        AskAsync((retention, token) => retention.HasForgottenNothingAsync(token), CancellationToken.None);

    private async Task<bool> AskAsync(Func<Retention, CancellationToken, Task<bool>> question, CancellationToken cancellation)
    {
        var answer = false;
        await service.Lifetime.WhileRunningAsync(async waiting =>
        {
            await startup.WaitAsync(waiting);
            answer = await service.Lifetime.PersistAsync(() => service.Transactions.UseAsync(
                (connection, token) => question(new(connection, service.Inbox.Schema, Name), token), waiting), waiting);
        }, cancellation);
        return answer;
    }

    private static void Validate(ConsumedMessage message)
    {
        ArgumentNullException.ThrowIfNull(message);
        if (message.Stream != null)
            throw new ArgumentException(
                "A runner retries out of order. Use an InboxConsumer for a stream's positions.");
        if (Transaction.Current != null)
            throw new InvalidOperationException(
                "A runner commits its own transactions and cannot run in a TransactionScope.");
    }
}

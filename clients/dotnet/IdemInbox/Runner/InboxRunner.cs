using System.Transactions;
using Microsoft.Extensions.Logging;
using Npgsql;

namespace IdemInbox;

/// <summary>
/// Runs one consumer's handler once per message, for any broker or webhook. When
/// <see cref="HandleAsync"/> returns, the message is processed or stored, so always acknowledge it.
/// Stored messages are retried on the database's schedule. Needs idem_inbox 1.4. Thread-safe.
/// </summary>
public sealed class InboxRunner : IAsyncDisposable, IDisposable
{
    private static readonly TimeSpan HousekeepingInterval = TimeSpan.FromMinutes(1);

    // For the handlers that are cancelled after the grace period, and for postponing their letters.
    private static readonly TimeSpan TimeToEnd = TimeSpan.FromSeconds(8);

    private readonly InboxRunnerOptions options;
    private readonly RunnerLog log;
    private readonly Lifetime lifetime;
    private readonly Slots slots;
    private readonly Transactions transactions;
    private readonly ClaimPreparation preparation;
    private readonly Readiness readiness;
    private readonly Lazy<Task<Deliveries>> started;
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
        ArgumentNullException.ThrowIfNull(name);
        ArgumentNullException.ThrowIfNull(logger);
        var pool = new NpgsqlConnectionStringBuilder(driver.ConnectionString);
        Name = name;
        this.options = options = options.Validated(name, pool);
        log = new(logger, name);
        lifetime = new(options.Interval, log);
        slots = new(Slots);
        transactions = new(driver, pool, options, log);
        preparation = new(pool);
        readiness = new(transactions, name, options, lifetime);
        started = new(() =>
        {
            // The loops must not inherit the first caller's trace.
            using (ExecutionContext.SuppressFlow())
                return Task.Run(StartOnceAsync);
        });
    }

    /// <summary>The subscriber's name.</summary>
    public string Name { get; }

    /// <summary>How many handlers run at once. Let the broker prefetch twice as many.</summary>
    public int Slots => options.Slots!.Value;

    /// <summary>How long the runner waits for the publisher to confirm a message.</summary>
    public TimeSpan PublishTimeout => options.PublishTimeout;

    /// <summary>For a source: sets the publisher, unless the runner already has one.</summary>
    public void SetDefaultPublisher(UnsentMessagePublisher publisher)
    {
        ArgumentNullException.ThrowIfNull(publisher);
        options.Publisher ??= publisher;
    }

    /// <summary>For a source: logs why it waits for its broker, and counts the repeats.</summary>
    public void ReportSourceError(Exception error)
    {
        ArgumentNullException.ThrowIfNull(error);
        log.Report(RunnerEvent.WaitingForBroker, error);
    }

    /// <summary>
    /// Finds the inbox, waits until a claim would work, and starts the retry loop and the sweeper.
    /// The first message does this too.
    /// </summary>
    /// <exception cref="InvalidOperationException">There is no inbox of version 1.4.</exception>
    /// <exception cref="RunnerStoppingException">The runner was stopped meanwhile.</exception>
    public Task StartAsync(CancellationToken cancellation = default) =>
        WhileRunningAsync((_, _) => Task.CompletedTask, cancellation);

    /// <summary>
    /// Returns once a claim would work. Call it before each subscription to a broker that limits
    /// deliveries.
    /// </summary>
    public Task WaitUntilReadyAsync(CancellationToken cancellation = default) =>
        WhileRunningAsync((_, waiting) => readiness.WaitAsync(waiting), cancellation);

    /// <summary>
    /// Processes a message, or else stores it. Waits while all slots are busy or the database is
    /// away. A message that is <see cref="ConsumedMessage.Redelivered"/> is stored first, so that
    /// its tries are counted even if it kills the process.
    /// </summary>
    /// <param name="message">Not a position of a stream; those need an InboxConsumer.</param>
    /// <param name="cancellation">Ends the waiting, but not a running handler.</param>
    /// <exception cref="RunnerStoppingException">Leave the message unacknowledged.</exception>
    /// <exception cref="UnstorableMessageException">Reject it without requeueing.</exception>
    public Task HandleAsync(ConsumedMessage message, CancellationToken cancellation = default)
    {
        Validate(message);
        return WhileRunningAsync(
            (deliveries, waiting) => deliveries.HandleAsync(message, waiting), cancellation);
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
        return WhileRunningAsync(
            (deliveries, waiting) => deliveries.ReceiveAsync(message, waiting), cancellation);
    }

    /// <summary>
    /// Takes no more messages, lets handlers finish within the grace period, and cancels the rest.
    /// </summary>
    /// <param name="cancellation">Cuts the grace period short.</param>
    public async Task StopAsync(CancellationToken cancellation = default)
    {
        await lifetime.StopAsync();
        var ended = Task.WhenAll(slots.WhenIdleAsync(), background);
        await ended.EndsWithinAsync(options.Grace, cancellation);
        await lifetime.AbortAsync();
        await ended.EndsWithinAsync(TimeToEnd, CancellationToken.None);
        log.Flush(all: true);
    }

    /// <summary>Stops the runner.</summary>
    public async ValueTask DisposeAsync() => await StopAsync();

    /// <summary>Cancels all work without waiting for it. Call StopAsync first.</summary>
    public void Dispose()
    {
        _ = lifetime.StopAsync();
        _ = lifetime.AbortAsync();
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

    private async Task WhileRunningAsync(
        Func<Deliveries, CancellationToken, Task> work, CancellationToken cancellation)
    {
        using var waiting =
            CancellationTokenSource.CreateLinkedTokenSource(lifetime.Stopping, cancellation);
        try
        {
            waiting.Token.ThrowIfCancellationRequested();
            var deliveries = await started.Value.WaitAsync(waiting.Token);
            await work(deliveries, waiting.Token);
        }
        catch (OperationCanceledException) when (lifetime.Stopping.IsCancellationRequested)
        {
            throw new RunnerStoppingException();
        }
    }

    // Assembles the parts that need to know the inbox, and starts their loops.
    private async Task<Deliveries> StartOnceAsync()
    {
        await readiness.StartAsync();
        var schema = readiness.Schema;
        var messages = new PendingMessages(Name, options.ForClaims() with { Schema = schema });
        var letters = new LetterStore(transactions, Name, schema, canRetry: (_, _) => new(true))
        {
            AwaitsStandby = readiness.IsPortable,
        };
        var outbox = new Outbox(transactions, Name, schema, options, lifetime, log);
        var tries = new Tries(pending => new(transactions, readiness, preparation, options, pending),
            letters, outbox, lifetime, log);
        var retryLoop = new RetryLoop(letters, slots, tries, messages, options, lifetime, log);
        background = Task.WhenAll(retryLoop.RunAsync(), outbox.RunSweeperAsync(), KeepHouseAsync());
        return new(letters, slots, tries, retryLoop, outbox, messages, options, lifetime, log);
    }

    private Task KeepHouseAsync() => lifetime.RepeatAsync(RunnerEvent.WaitingForDatabase, async () =>
    {
        await Task.Delay(HousekeepingInterval, lifetime.Stopping);
        log.Flush();
        await readiness.RefreshAsync();
    }, pause: () => Task.CompletedTask);
}

using System.Transactions;
using Microsoft.Extensions.Logging;
using Npgsql;

namespace IdemInbox;

/// <summary>
/// Runs one consumer's handler once per message, for any broker or webhook. When
/// <see cref="HandleAsync"/> returns, the message is processed or stored, so always acknowledge it.
/// Stored messages are retried on the database's schedule. Needs idem_inbox 1.4. Thread-safe.
/// </summary>
public sealed partial class InboxRunner : IAsyncDisposable, IDisposable
{
    private const string Waiting = "waiting for the database";

    // For the handlers that are cancelled after the grace period, and for postponing their letters.
    private static readonly TimeSpan TimeToEnd = TimeSpan.FromSeconds(8);

    private readonly IConsumerDatabase database;
    private readonly InboxRunnerOptions options;
    private readonly RunnerSlots slots;
    private readonly ClaimPreparation preparation;
    private readonly Lazy<Task> started;

    // The first ends all waiting, and the second, after the grace period, all work.
    private readonly CancellationTokenSource stopping = new(), aborting = new();

    // These are set once the inbox's schema is known.
    private InboxConsumerOptions claimOptions = null!;
    private DeadLetterStore letters = null!;
    private string[] serverLimits = [];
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
        : this(new ConsumerDataSource(database, handler, null), name, logger, options ?? new())
    {
    }

    internal InboxRunner(
        IConsumerDatabase database, string name, ILogger logger, InboxRunnerOptions options)
    {
        ArgumentNullException.ThrowIfNull(name);
        ArgumentNullException.ThrowIfNull(logger);
        this.database = database;
        var connectionString = database.ConnectionString;
        this.options = options.Validated(name, connectionString);
        preparation = new(connectionString);
        (Name, Log, slots) = (name, new(logger, name), new(Slots));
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

    internal RunnerLog Log { get; }

    /// <summary>
    /// Finds the inbox, waits until a claim would work, and starts the retry loop and the sweeper.
    /// The first message does this too.
    /// </summary>
    /// <exception cref="InvalidOperationException">There is no inbox of version 1.4.</exception>
    /// <exception cref="RunnerStoppingException">The runner was stopped meanwhile.</exception>
    public Task StartAsync(CancellationToken cancellation = default) =>
        WhileRunningAsync(_ => Task.CompletedTask, cancellation);

    /// <summary>
    /// Returns once a claim would work. Call it before each subscription to a broker that limits
    /// deliveries.
    /// </summary>
    public Task WaitUntilReadyAsync(CancellationToken cancellation = default) =>
        WhileRunningAsync(waiting => PersistAsync(CheckAsync, waiting), cancellation);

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
        return WhileRunningAsync(async waiting =>
        {
            var stored = message.Redelivered
                ? await PersistAsync(() => TryReceiveAsync(message), waiting) : null;
            if (stored == null)
                await DeliverAsync(message, waiting);
            else if (stored == false)
                await PublishAsync(Pending(message));   // what its first delivery left
        }, cancellation);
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
        return WhileRunningAsync(async waiting =>
        {
            if (await TryReceiveAsync(message) == null)
                await DeliverAsync(message, waiting);
        }, cancellation);
    }

    /// <summary>
    /// Takes no more messages, lets handlers finish within the grace period, and cancels the rest.
    /// </summary>
    /// <param name="cancellation">Cuts the grace period short.</param>
    public async Task StopAsync(CancellationToken cancellation = default)
    {
        await stopping.CancelAsync();
        var ended = Task.WhenAll(slots.WhenIdleAsync(), background);
        await ended.EndsWithinAsync(options.Grace, cancellation);
        await aborting.CancelAsync();
        await ended.EndsWithinAsync(TimeToEnd, CancellationToken.None);
        Log.Flush(all: true);
    }

    /// <summary>Stops the runner.</summary>
    public async ValueTask DisposeAsync() => await StopAsync();

    /// <summary>Cancels all work without waiting for it. Call StopAsync first.</summary>
    public void Dispose()
    {
        stopping.Cancel();
        aborting.Cancel();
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
        Func<CancellationToken, Task> work, CancellationToken cancellation)
    {
        using var waiting =
            CancellationTokenSource.CreateLinkedTokenSource(stopping.Token, cancellation);
        try
        {
            waiting.Token.ThrowIfCancellationRequested();
            await started.Value.WaitAsync(waiting.Token);
            await work(waiting.Token);
        }
        catch (OperationCanceledException) when (stopping.IsCancellationRequested)
        {
            throw new RunnerStoppingException();
        }
    }

    private async Task StartOnceAsync()
    {
        var (schema, refusal) = await PersistAsync(() => database.UseAsync(
            connection => ReadinessCheck.FindInboxAsync(connection, options.Schema, stopping.Token),
            stopping.Token), stopping.Token);
        if (refusal != null)
            throw new InvalidOperationException($"Consumer '{Name}' cannot start: {refusal}");
        claimOptions = options.ForClaims() with { Schema = schema };
        letters = new(database, Name, schema, canRetry: (_, _) => ValueTask.FromResult(true));
        await PersistAsync(CheckAsync, stopping.Token);
        background = Task.WhenAll(RunRetryLoopAsync(), RunSweeperAsync(), RunHousekeepingAsync());
    }

    private Task<string[]> CheckAsync() => database.UseAsync(async connection =>
    {
        await ReadinessCheck.TryClaimAsync(connection, claimOptions.Schema!, Name, stopping.Token);
        return serverLimits =
            await ReadinessCheck.ServerLimitsAsync(connection, options.ServerLimit, stopping.Token);
    }, stopping.Token);

    // Repeats a step until the database accepts it. Only invalid data, which it never will, is
    // thrown. The first attempt is made in any case, so that a failure is stored during shutdown.
    private async Task<T> PersistAsync<T>(Func<Task<T>> step, CancellationToken waiting)
    {
        while (true)
        {
            try
            {
                return await step();
            }
            catch (Exception error) when (error.Kind() != ErrorKind.Invalid)
            {
                await PauseAsync(error, waiting);
            }
        }
    }

    private Task PauseAsync(Exception? error, CancellationToken waiting)
    {
        if (error != null && !waiting.IsCancellationRequested)
            Log.Report(LogLevel.Warning, Waiting, error);
        return Task.Delay(options.Interval, waiting);
    }
}

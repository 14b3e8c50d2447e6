using Microsoft.Extensions.Logging;
using Npgsql;

namespace IdemInbox;

/// <summary>
/// Publishes the messages that the application sends from its own transactions; see
/// <see cref="InboxSending"/>. Any number of processes may run one. Thread-safe.
/// </summary>
public sealed class InboxRelay : IAsyncDisposable, IDisposable
{
    private readonly Runtime runtime;
    private readonly Destinations destinations;
    private readonly Startup startup;
    private Task background = Task.CompletedTask;

    /// <summary>For an application without a host; others call AddIdemInboxRelay().</summary>
    /// <param name="database">The database with the inbox.</param>
    /// <param name="sender">The name that the application passes to SendAsync().</param>
    /// <param name="logger">Gets each cause of failure once, and then its count.</param>
    /// <param name="options">Null uses the defaults.</param>
    public InboxRelay(
        NpgsqlDataSource database, string sender, ILogger logger, InboxRelayOptions? options = null)
        : this(new DataSourceDriver(database, NoHandler, null), sender, logger, options ?? new())
    {
    }

    internal InboxRelay(IDriver driver, string sender, ILogger logger, InboxRelayOptions options)
    {
        runtime = new(driver, sender, logger, options.ForRuntime());
        destinations = new(runtime);
        startup = new(runtime, StartOnceAsync);
    }

    /// <summary>The sender's name.</summary>
    public string Name => runtime.Name;

    /// <summary>How long the relay waits for the publisher to confirm a message.</summary>
    public TimeSpan PublishTimeout => runtime.Options.PublishTimeout;

    /// <inheritdoc cref="InboxRunner.Status"/>
    public RunnerStatus Status => runtime.Health.Status;

    /// <inheritdoc cref="InboxRunner.OutboxMetrics"/>
    public OutboxMetrics OutboxMetrics => destinations.Meter.Snapshot();

    /// <summary>For a source: sets the publisher, unless the relay already has one.</summary>
    public void SetDefaultPublisher(UnsentMessagePublisher publisher) =>
        runtime.SetDefaultPublisher(publisher);

    /// <inheritdoc cref="InboxRunner.ReportSourceError(Exception, string)"/>
    public void ReportSourceError(Exception error, string source = "") =>
        runtime.Health.SourceFailed(source, error);

    /// <inheritdoc cref="InboxRunner.ReportSourceWaiting"/>
    public void ReportSourceWaiting(string source = "") => runtime.Health.SourceWaits(source);

    /// <inheritdoc cref="InboxRunner.ReportSourceReady(string)"/>
    public void ReportSourceReady(string source = "") => runtime.Health.SourceIsReady(source);

    /// <summary>Waits for the database, and then starts publishing in the background.</summary>
    /// <exception cref="InvalidOperationException">
    /// There is no inbox of version 1.4, or the relay has neither a publisher nor an effect.
    /// </exception>
    /// <exception cref="RunnerStoppingException">The relay was stopped meanwhile.</exception>
    public Task StartAsync(CancellationToken cancellation = default) =>
        startup.StartAsync(cancellation);

    /// <inheritdoc cref="InboxRunner.StartInBackground"/>
    public void StartInBackground() => startup.StartInBackground();

    /// <summary>Takes no more messages, and gives those in flight the grace period.</summary>
    /// <param name="cancellation">Cuts the grace period short.</param>
    public Task StopAsync(CancellationToken cancellation = default) =>
        runtime.StopAsync(() => background, destinations.Performer, cancellation);

    /// <summary>Stops the relay.</summary>
    public async ValueTask DisposeAsync() => await StopAsync();

    /// <inheritdoc cref="InboxRunner.Dispose"/>
    public void Dispose() => runtime.Abort();

    // A relay uses only its driver's connections.
    internal static Task NoHandler(InboxWork work, CancellationToken cancellation) =>
        throw new NotSupportedException();

    private async Task StartOnceAsync()
    {
        if (!destinations.CanDeliver)
            throw new InvalidOperationException(
                $"Relay '{Name}' cannot start: it needs a Publisher, an effect or a broker.");
        await runtime.Inbox.StartAsync();
        background = Task.WhenAll(new Dispatcher(runtime, destinations, isRelay: true).RunAsync(), runtime.KeepHouseAsync());
    }
}

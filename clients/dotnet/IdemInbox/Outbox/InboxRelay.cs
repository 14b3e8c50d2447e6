using Microsoft.Extensions.Logging;
using Npgsql;

namespace IdemInbox;

/// <summary>
/// Publishes the messages that the application sends from its own transactions; see
/// <see cref="InboxSending"/>. Any number of processes may run one. Thread-safe.
/// </summary>
public sealed class InboxRelay : IAsyncDisposable, IDisposable, IHasInbox
{
    private readonly Service service;
    private readonly Destinations destinations;
    private readonly Startup startup;
    private readonly Dispatcher dispatcher;
    private readonly Maintenance maintenance;
    private readonly DueWork dueWork;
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
        service = new(driver, sender, logger, options.ForService());
        destinations = new(service);
        dispatcher = new(service, destinations, isRelay: true);
        startup = new(service, StartOnceAsync);
        maintenance = new(service, slots: null);
        dueWork = new(service, startup, maintenance, dispatcher);
    }

    /// <summary>The sender's name.</summary>
    public string Name => service.Name;

    /// <summary>How long the relay waits for the publisher to confirm a message.</summary>
    public TimeSpan PublishTimeout => service.Options.PublishTimeout;

    /// <inheritdoc cref="InboxRunner.Status"/>
    public RunnerStatus Status => service.Health.Status;

    /// <inheritdoc cref="InboxRunner.OutboxMetrics"/>
    public OutboxMetrics OutboxMetrics => destinations.Tally.Snapshot();

    InboxLocation IHasInbox.Location => service.Location;

    internal bool IsPolling => service.Options.Polling;

    /// <summary>For a source: sets the publisher, unless the relay already has one.</summary>
    public void SetDefaultPublisher(UnsentMessagePublisher publisher) =>
        service.SetDefaultPublisher(publisher);

    /// <inheritdoc cref="InboxRunner.ReportSourceError(Exception, string)"/>
    public void ReportSourceError(Exception error, string source = "") =>
        service.Health.SourceFailed(source, error);

    /// <inheritdoc cref="InboxRunner.ReportSourceWaiting"/>
    public void ReportSourceWaiting(string source = "") => service.Health.SourceWaits(source);

    /// <inheritdoc cref="InboxRunner.ReportSourceReady(string)"/>
    public void ReportSourceReady(string source = "") => service.Health.SourceIsReady(source);

    /// <summary>Waits for the database, and then starts publishing in the background.</summary>
    /// <exception cref="InvalidOperationException">
    /// There is no inbox, or it is too old, or the relay has neither a publisher nor an effect.
    /// </exception>
    /// <exception cref="RunnerStoppingException">The relay was stopped meanwhile.</exception>
    public Task StartAsync(CancellationToken cancellation = default) =>
        startup.StartAsync(cancellation);

    /// <inheritdoc cref="InboxRunner.StartInBackground"/>
    public void StartInBackground() => startup.StartInBackground();

    /// <summary>
    /// Without <see cref="InboxRelayOptions.Polling"/>: publishes the messages and performs the effects that
    /// are due. Each begins only while the PublishTimeout and 3 seconds remain. Calls may overlap.
    /// </summary>
    /// <inheritdoc cref="InboxRunner.RunDueAsync"/>
    public Task<bool> RunDueAsync(TimeSpan time, CancellationToken cancellation = default) =>
        dueWork.RunAsync(time, cancellation);

    /// <summary>Takes no more messages, and gives those in flight the grace period.</summary>
    /// <param name="cancellation">Cuts the grace period short.</param>
    public Task StopAsync(CancellationToken cancellation = default) =>
        service.StopAsync(
            () => Task.WhenAll(background, maintenance.WhenIdleAsync()), destinations.Performer, cancellation);

    /// <summary>Stops the relay.</summary>
    public async ValueTask DisposeAsync() => await StopAsync();

    /// <inheritdoc cref="InboxRunner.Dispose"/>
    public void Dispose() => service.Abort();

    // A relay uses only its driver's connections.
    internal static Task NoHandler(InboxWork work, CancellationToken cancellation) =>
        throw new NotSupportedException();

    internal void RequirePolling(string source) => service.RequirePolling(source);

    private async Task StartOnceAsync(CancellationToken waiting)
    {
        if (!destinations.CanDeliver)
            throw new InvalidOperationException(
                $"Relay '{Name}' cannot start: it needs a Publisher, an effect or a broker.");
        await service.Inbox.StartAsync(waiting);
        background = Task.WhenAll(dispatcher.RunAsync(), maintenance.RunAsync(), service.KeepHouseAsync());
    }
}

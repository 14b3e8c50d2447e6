using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Hosting;
using Microsoft.Extensions.Logging;
using Microsoft.Extensions.Options;
using Npgsql;

namespace IdemInbox;

// Where a runner or a relay has its inbox. A null schema has yet to be found.
internal sealed record InboxLocation(IDriver Database, string? Schema)
{
    public ConsumerAddress Address => new(new(Database.ConnectionString), Schema ?? "", name: "");
}

internal interface IHasInbox
{
    InboxLocation Location { get; }
}

// Implements AddIdemInboxMaintenance(). It creates the runners and relays in the background, because their
// factories are the application's code, which may fail or block while the host starts.
internal sealed partial class MaintenanceService(
    IServiceProvider provider, InboxLocation? ofDataSource, ServiceDescriptor[] registered, TimeSpan interval,
    ILogger<MaintenanceService> log) : BackgroundService
{
    private readonly Dictionary<ConsumerAddress, Task> loops = [];

    public static MaintenanceService Create(IServiceCollection services, IServiceProvider provider)
    {
        var options = provider.GetRequiredService<IOptions<IdemInboxOptions>>().Value;
        InboxLocation? ofDataSource = provider.GetService<NpgsqlDataSource>() is { } source
            ? new(new DataSourceDriver(source, InboxRelay.NoHandler, null), options.Schema)
            : null;
        ServiceDescriptor[] registered =
            [.. services.Where(service => service.IsKeyedService && service.ServiceType.IsAssignableTo(typeof(IHasInbox)))];
        if (ofDataSource == null && registered.Length == 0)
            throw new InvalidOperationException(
                "AddIdemInboxMaintenance() needs an NpgsqlDataSource, or a runner or a relay on a DbContext.");
        return new(provider, ofDataSource, registered, options.MaintenanceInterval,
            provider.GetRequiredService<ILogger<MaintenanceService>>());
    }

    protected override Task ExecuteAsync(CancellationToken stoppingToken) =>
        Task.Run(() => ServeAllAsync(stoppingToken), stoppingToken);

    private static async Task<string> FindSchemaAsync(NpgsqlConnection connection, CancellationToken cancellation)
    {
        var (inbox, refusal) = await Installation.FindAsync(connection, null, Needs.Nothing, "Maintenance cannot run", cancellation);
        return inbox?.Schema ?? throw new InvalidOperationException(refusal);
    }

    [LoggerMessage(LogLevel.Warning, "idem_maintain() failed and will be retried")]
    private static partial void LogFailure(ILogger log, Exception error);

    [LoggerMessage(LogLevel.Warning, "AddIdemInboxMaintenance() skips the {Type} with the key '{Key}', because it is " +
        "scoped or registered for any key. Unless something else maintains its inbox, set its option Maintain.")]
    private static partial void LogSkipped(ILogger log, string type, object? key);

    [LoggerMessage(LogLevel.Warning, "AddIdemInboxMaintenance() cannot get the {Type} with the key '{Key}', and will try again")]
    private static partial void LogUnavailable(ILogger log, string type, object? key, Exception error);

    private async Task ServeAllAsync(CancellationToken stopping)
    {
        if (ofDataSource != null)
            Serve(ofDataSource, stopping);
        var unserved = new List<ServiceDescriptor>();
        foreach (var service in registered)
            if (service.Lifetime == ServiceLifetime.Scoped || service.ServiceKey == KeyedService.AnyKey)
                LogSkipped(log, service.ServiceType.Name, service.ServiceKey);
            else if (!TryServe(service, stopping))
                unserved.Add(service);
        while (unserved.Count > 0)
        {
            await Task.Delay(interval, stopping).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
            unserved.RemoveAll(service => stopping.IsCancellationRequested || TryServe(service, stopping));
        }
        await Task.WhenAll(loops.Values);
    }

    private bool TryServe(ServiceDescriptor service, CancellationToken stopping)
    {
        try
        {
            Serve(((IHasInbox)provider.GetRequiredKeyedService(service.ServiceType, service.ServiceKey)).Location, stopping);
            return true;
        }
        catch (Exception error)
        {
            LogUnavailable(log, service.ServiceType.Name, service.ServiceKey, error);
            return false;
        }
    }

    private void Serve(InboxLocation inbox, CancellationToken stopping)
    {
        var address = inbox.Address;
        if (!loops.ContainsKey(address))
            loops[address] = MaintainAsync(inbox, stopping);
    }

    private async Task MaintainAsync(InboxLocation inbox, CancellationToken stopping)
    {
        while (true)
        {
            try
            {
                var result = await inbox.Database.UseAsync(async connection =>
                {
                    var schema = inbox.Schema ?? await FindSchemaAsync(connection, stopping);
                    return await connection.ScalarAsync($"SELECT {Sql.Prefix(schema)}idem_maintain()", [], stopping);
                }, stopping);
                if (result is not ("nothing" or "waiting"))
                    continue;
            }
            catch (Exception error) when (!stopping.IsCancellationRequested)
            {
                LogFailure(log, error);     // an unhandled exception would stop the host
            }
            await Task.Delay(interval, stopping);
        }
    }
}

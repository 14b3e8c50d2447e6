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

// Implements AddIdemInboxMaintenance().
internal sealed partial class MaintenanceService(
    IReadOnlyList<InboxLocation> inboxes, TimeSpan interval, ILogger<MaintenanceService> log) : BackgroundService
{
    public static MaintenanceService Create(IServiceCollection services, IServiceProvider provider)
    {
        var options = provider.GetRequiredService<IOptions<IdemInboxOptions>>().Value;
        InboxLocation[] inboxes = [.. FindInboxes(services, provider, options.Schema).DistinctBy(inbox => inbox.Address)];
        if (inboxes.Length == 0)
            throw new InvalidOperationException(
                "AddIdemInboxMaintenance() needs an NpgsqlDataSource, or a runner or a relay on a DbContext.");
        return new(inboxes, options.MaintenanceInterval, provider.GetRequiredService<ILogger<MaintenanceService>>());
    }

    protected override Task ExecuteAsync(CancellationToken stoppingToken) =>
        Task.WhenAll(inboxes.Select(inbox => MaintainAsync(inbox, stoppingToken)));

    private static IEnumerable<InboxLocation> FindInboxes(IServiceCollection services, IServiceProvider provider, string? schema)
    {
        if (provider.GetService<NpgsqlDataSource>() is { } source)
            yield return new(new DataSourceDriver(source, InboxRelay.NoHandler, null), schema);
        foreach (var service in services)
            if (service.IsKeyedService && service.ServiceType.IsAssignableTo(typeof(IHasInbox)))
                yield return ((IHasInbox)provider.GetRequiredKeyedService(service.ServiceType, service.ServiceKey)).Location;
    }

    // Returns null for the search path, where an inbox of any version will do.
    private static async Task<string?> FindSchemaAsync(NpgsqlConnection connection, CancellationToken cancellation)
    {
        if (await connection.ScalarAsync("SELECT to_regprocedure('idem_maintain()') IS NOT NULL", [], cancellation) is true)
            return null;
        var (schema, refusal) = await InboxSearch.FindAsync(connection, null, cancellation);
        return schema ?? throw new InvalidOperationException($"Maintenance cannot run: {refusal}");
    }

    [LoggerMessage(LogLevel.Warning, "idem_maintain() failed and will be retried")]
    private static partial void LogFailure(ILogger log, Exception error);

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

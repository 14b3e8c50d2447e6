using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Hosting;
using Microsoft.Extensions.Logging;
using Microsoft.Extensions.Options;
using Npgsql;

namespace IdemInbox;

// Where a runner, a relay or a consumer has its inbox. A null schema has yet to be found.
internal sealed record InboxLocation(IDriver Database, string? Schema);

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
        InboxLocation[] inboxes = provider.GetService<NpgsqlDataSource>() is { } source
            ? [new(new DataSourceDriver(source, InboxRelay.NoHandler, null), options.Schema)]
            : [.. RegisteredInboxes(services, provider)];
        if (inboxes.Length == 0)
            throw new InvalidOperationException(
                "AddIdemInboxMaintenance() needs an NpgsqlDataSource, or a runner, a relay or a consumer on a DbContext.");
        return new(inboxes, options.MaintenanceInterval, provider.GetRequiredService<ILogger<MaintenanceService>>());
    }

    protected override Task ExecuteAsync(CancellationToken stoppingToken) =>
        Task.WhenAll(inboxes.Select(inbox => MaintainAsync(inbox, stoppingToken)));

    private static IEnumerable<InboxLocation> RegisteredInboxes(IServiceCollection services, IServiceProvider provider) =>
        services.Where(service => service.IsKeyedService && service.ServiceType.IsAssignableTo(typeof(IHasInbox)))
            .Select(service => ((IHasInbox)provider.GetRequiredKeyedService(service.ServiceType, service.ServiceKey)).Location)
            .DistinctBy(inbox => (inbox.Database.ConnectionString, inbox.Schema));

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

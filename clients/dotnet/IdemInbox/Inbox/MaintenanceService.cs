using Microsoft.Extensions.Hosting;
using Microsoft.Extensions.Logging;
using Microsoft.Extensions.Options;
using Npgsql;

namespace IdemInbox;

internal sealed partial class MaintenanceService(
    NpgsqlDataSource database, IOptions<IdemInboxOptions> options, ILogger<MaintenanceService> log) : BackgroundService
{
    protected override async Task ExecuteAsync(CancellationToken stoppingToken)
    {
        while (true)
        {
            try
            {
                await using var step = database.CreateCommand($"SELECT {Sql.Prefix(options.Value.Schema)}idem_maintain()");
                if (await step.ExecuteScalarAsync(stoppingToken) is not ("nothing" or "waiting"))
                    continue;
            }
            catch (Exception error) when (!stoppingToken.IsCancellationRequested)
            {
                LogFailure(log, error);     // an unhandled exception would stop the host
            }
            await Task.Delay(options.Value.MaintenanceInterval, stoppingToken);
        }
    }

    [LoggerMessage(LogLevel.Warning, "idem_maintain() failed and will be retried")]
    private static partial void LogFailure(ILogger log, Exception error);
}

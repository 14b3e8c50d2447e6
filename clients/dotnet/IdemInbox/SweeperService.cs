using Microsoft.Extensions.Hosting;
using Microsoft.Extensions.Logging;
using Microsoft.Extensions.Options;

namespace IdemInbox;

internal sealed partial class SweeperService(
    string consumer, UnsentMessagePublisher publish,
    IdemInboxClient inbox, IOptions<IdemInboxOptions> options, ILogger<SweeperService> log) : BackgroundService
{
    protected override async Task ExecuteAsync(CancellationToken stoppingToken)
    {
        while (true)
        {
            try
            {
                await inbox.SweepAsync(consumer, publish, options.Value.SweepAfter, stoppingToken);
            }
            catch (Exception error) when (!stoppingToken.IsCancellationRequested)
            {
                LogFailure(log, consumer, error);   // an unhandled exception would stop the host
            }
            await Task.Delay(options.Value.SweepInterval, stoppingToken);
        }
    }

    [LoggerMessage(LogLevel.Warning, "Publishing the unsent messages of {Consumer} failed and will be retried")]
    private static partial void LogFailure(ILogger log, string consumer, Exception error);
}

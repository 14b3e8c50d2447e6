using Microsoft.Extensions.Hosting;
using Microsoft.Extensions.Logging;
using Microsoft.Extensions.Options;

namespace IdemInbox;

internal sealed class SweeperService(
    string consumer, UnsentMessagePublisher publish,
    IdemInboxClient inbox, IOptions<IdemInboxOptions> options, ILogger<SweeperService> logger) : BackgroundService
{
    protected override Task ExecuteAsync(CancellationToken stoppingToken)
    {
        var log = new ConsumerLog(logger, consumer);
        return log.RepeatAsync(OutboxSweep.Job, () => inbox.SweepAsync(consumer, publish, options.Value.SweepAfter, log, stoppingToken),
            options.Value.SweepInterval, stoppingToken);
    }
}

using Microsoft.Extensions.Hosting;
using Microsoft.Extensions.Logging;
using Microsoft.Extensions.Options;

namespace IdemInbox;

internal sealed class SweeperService(
    string consumer, UnsentMessagePublisher publish,
    IdemInboxClient inbox, IOptions<IdemInboxOptions> options, ILogger<SweeperService> logger) : BackgroundService
{
    protected override Task ExecuteAsync(CancellationToken stoppingToken) => new ConsumerLog(logger, consumer).RepeatSweepAsync(
        () => inbox.SweepAsync(consumer, publish, options.Value.SweepAfter, stoppingToken), options.Value.SweepInterval, stoppingToken);
}

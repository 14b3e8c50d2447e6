using Microsoft.Extensions.Logging;
using Npgsql;

namespace IdemInbox;

// What operators are told about one consumer.
internal sealed partial class ConsumerLog(ILogger log, string consumer)
{
    private bool hasIgnoredKey;

    public static string Explain(Exception error) =>
        error.Describe() + Remedy(error.Find<PostgresException>());

    public void Report(PendingMessage pending)
    {
        var result = pending.Result;
        InboxTrace.Count(pending, result.Verdict);
        if (result is { Verdict: Verdict.Ack, Error: null })
            return;
        var level = result.Verdict == Verdict.Retry ? LogLevel.Warning : LogLevel.Error;
        var cause = result.Error is { } error ? Explain(error) : $"{result.Outcome}";
        var shown = ErrorText.Printable(pending.Message.Id, 200);
        LogVerdict(log, level, consumer, shown, result.Verdict, cause, result.Error);
    }

    public void KeyIgnored()
    {
        if (!Interlocked.Exchange(ref hasIgnoredKey, true))
            LogKeyIgnored(log, consumer);
    }

    public void BatchRefused(string reason) => LogBatchRefused(log, consumer, reason);

    // For a hosted service, whose unhandled exception would stop the host.
    public async Task RepeatSweepAsync(Func<Task> sweep, TimeSpan interval, CancellationToken stopping)
    {
        while (true)
        {
            try
            {
                await sweep();
            }
            catch (Exception error) when (!stopping.IsCancellationRequested)
            {
                LogFailure(log, consumer, error);
            }
            await Task.Delay(interval, stopping);
        }
    }

    private static string Remedy(PostgresException? error) => error switch
    {
        { SqlState: "42883" or "3F000" } when error.WasRaisedByClaim() => ". Install the inbox, or set its Schema.",
        { Hint: { } hint } => ". " + ErrorText.Printable(hint, 1000),
        { SqlState: "42501" } when error.WasRaisedByClaim() =>
            ". Call idem_grant() for this role. On Citus, connect to the coordinator.",
        _ => "",
    };

    [LoggerMessage("Consumer '{Consumer}', message '{MessageId}': {Verdict} ({Cause})")]
    private static partial void LogVerdict(
        ILogger log, LogLevel level, string consumer, string messageId, Verdict verdict, string cause, Exception? error);

    [LoggerMessage(LogLevel.Warning,
        "Consumer '{Consumer}' ignores the Key of its messages. Only an InboxRunner keeps them in order.")]
    private static partial void LogKeyIgnored(ILogger log, string consumer);

    [LoggerMessage(LogLevel.Information,
        "Consumer '{Consumer}' now commits each message of a batch separately, because {Reason}")]
    private static partial void LogBatchRefused(ILogger log, string consumer, string reason);

    [LoggerMessage(LogLevel.Warning, "Publishing the unsent messages of {Consumer} failed and will be retried")]
    private static partial void LogFailure(ILogger log, string consumer, Exception error);
}

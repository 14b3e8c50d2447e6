using System.Diagnostics;
using System.Text.RegularExpressions;
using Microsoft.Extensions.Logging;

namespace IdemInbox;

// Logs a cause when it first occurs, and then its count at most once a minute. Thread-safe.
internal sealed partial class RunnerLog(ILogger log, string consumer)
{
    // Further causes are counted together.
    private const int MaxCauses = 100;

    // For each event that is logged once. A name may come from a message.
    private const int MaxNames = 100;

    private static readonly TimeSpan Period = TimeSpan.FromMinutes(1);

    private readonly Dictionary<string, Repeats> causes = [];
    private readonly Dictionary<RunnerEvent, HashSet<string?>> reported = [];

    public void ReportAlways(RunnerEvent happened, string? name = null)
    {
        var (level, text) = happened.Describe();
        LogFirst(log, level, consumer, name == null ? text : $"{text} '{name}'", null);
    }

    public void ReportUncounted(RunnerEvent happened, string messageId)
    {
        var (level, text) = happened.Describe();
        var about = About(messageId, text);
        LogFirst(log, level, consumer, about, null);
    }

    public void ReportOnce(RunnerEvent happened, string? name = null)
    {
        lock (reported)
        {
            if (!reported.TryGetValue(happened, out var names))
                reported[happened] = names = [];
            if (names.Count < MaxNames && names.Add(name))
                ReportAlways(happened, name);
        }
    }

    public void Report(RunnerEvent happened, Exception? error, string? messageId = null)
    {
        var (level, what) = happened.Describe();
        var cause = error == null ? what : $"{what} ({ConsumerLog.Explain(error)})";
        var key = what + WithDigits().Replace(error?.Decisive().Describe() ?? "", "#");
        var text = messageId == null ? cause : About(messageId, cause);
        Flush();
        lock (causes)
        {
            if (causes.Count >= MaxCauses && !causes.ContainsKey(key))
                key = "";
            if (causes.TryGetValue(key, out var repeats))
            {
                causes[key] = repeats with { Count = repeats.Count + 1, Latest = text };
                return;
            }
            causes[key] = new(level, Stopwatch.GetTimestamp(), 0, text);
        }
        LogFirst(log, level, consumer, text, error);
    }

    // Logs the counts that are due, and forgets the causes that have ceased.
    public void Flush(bool all = false)
    {
        lock (causes)
            foreach (var (key, repeats) in causes.Where(x => all || x.Value.IsDue).ToArray())
            {
                causes.Remove(key);
                if (repeats.Count == 0)
                    continue;
                LogRepeats(log, repeats.Level, consumer, repeats.Count, repeats.Latest);
                causes[key] = repeats with { Since = Stopwatch.GetTimestamp(), Count = 0 };
            }
    }

    private static string About(string messageId, string text) =>
        $"message '{ErrorText.Printable(messageId, 200)}' {text}";

    // Ids and counters would make every message a cause of its own.
    [GeneratedRegex(@"(?<![\w-])[A-Za-z_-]*\d[\w-]*")]
    private static partial Regex WithDigits();

    [LoggerMessage("Consumer '{Consumer}': {Problem}")]
    private static partial void LogFirst(
        ILogger log, LogLevel level, string consumer, string problem, Exception? error);

    [LoggerMessage("Consumer '{Consumer}': {Count} more like this: {Problem}")]
    private static partial void LogRepeats(
        ILogger log, LogLevel level, string consumer, long count, string problem);

    private sealed record Repeats(LogLevel Level, long Since, long Count, string Latest)
    {
        public bool IsDue => Stopwatch.GetElapsedTime(Since) >= Period;
    }
}

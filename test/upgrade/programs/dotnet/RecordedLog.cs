using System.Collections.Concurrent;
using Microsoft.Extensions.Logging;

namespace Programs;

public sealed record LogLine(
    string Category, LogLevel Level, EventId Event, string Text, Exception? Error,
    IReadOnlyDictionary<string, object?> Fields);

public sealed class RecordedLog : ILoggerProvider
{
    public ConcurrentQueue<LogLine> Lines { get; } = [];

    public IEnumerable<LogLine> Problems => Lines.Where(line => line.Level >= LogLevel.Warning);

    public LogLine[] With(string text) => [.. Lines.Where(line => line.Text.Contains(text))];

    public ILogger CreateLogger(string categoryName) => new Logger(categoryName, Lines);

    public void Dispose()
    {
    }

    sealed class Logger(string category, ConcurrentQueue<LogLine> lines) : ILogger
    {
        public IDisposable? BeginScope<TState>(TState state) where TState : notnull => null;

        public bool IsEnabled(LogLevel logLevel) => true;

        public void Log<TState>(
            LogLevel logLevel, EventId eventId, TState state, Exception? exception,
            Func<TState, Exception?, string> formatter)
        {
            var fields = state as IEnumerable<KeyValuePair<string, object?>> ?? [];
            lines.Enqueue(new(category, logLevel, eventId, formatter(state, exception), exception,
                fields.DistinctBy(field => field.Key).ToDictionary()));
        }
    }
}

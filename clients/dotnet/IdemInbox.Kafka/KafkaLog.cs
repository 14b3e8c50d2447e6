using Confluent.Kafka;
using Microsoft.Extensions.Logging;

namespace IdemInbox;

internal static partial class KafkaLog
{
    public static void FromClient(this ILogger log, LogMessage line)
    {
        var level = (LogLevel)line.LevelAs(LogLevelType.MicrosoftExtensionsLogging);
        // There are debugging lines only if the setting "debug" has asked for them.
        if (level < LogLevel.Information)
            level = LogLevel.Information;
        log.ClientLine(level, line.Name, line.Message);
    }

    [LoggerMessage(LogLevel.Information, "Consumer '{Consumer}' is assigned {Count} partitions of '{Topics}'")]
    public static partial void Assigned(this ILogger log, string consumer, int count, string topics);

    [LoggerMessage(LogLevel.Error, "Skipped offset {Offset} of {Topic} [{Partition}], which the database refuses to store")]
    public static partial void Skipped(this ILogger log, long offset, string topic, int partition);

    [LoggerMessage("{Client}: {Line}")]
    private static partial void ClientLine(this ILogger log, LogLevel level, string client, string line);
}

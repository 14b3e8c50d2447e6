using Microsoft.Extensions.Logging;

namespace IdemInbox;

// What a runner logs.
internal enum RunnerEvent
{
    WaitingForDatabase,
    WaitingForBroker,
    ConnectionsDiscarded,
    TakeFailed,
    SweepFailed,
    WillRetry,
    LeftToLease,
    LeftToSweeper,
    ProcessedDespiteError,
    Parked,
    ParkedIncomplete,
    ParkedBehindAttempt,
    OutgoingParked,
    Mismatch,
    Unstorable,
}

internal static class RunnerEvents
{
    public static (LogLevel Level, string Text) Describe(this RunnerEvent what) => what switch
    {
        RunnerEvent.WaitingForDatabase => (LogLevel.Warning, "waiting for the database"),
        RunnerEvent.WaitingForBroker => (LogLevel.Warning, "waiting for the broker"),
        RunnerEvent.ConnectionsDiscarded => (LogLevel.Warning, "discarded its connections"),
        RunnerEvent.TakeFailed => (LogLevel.Warning, "cannot take stored messages"),
        RunnerEvent.SweepFailed => (LogLevel.Warning, "cannot publish some unsent messages"),
        RunnerEvent.WillRetry => (LogLevel.Warning, "failed and will be retried"),
        RunnerEvent.LeftToLease => (LogLevel.Warning, "is due again when its lease ends"),
        RunnerEvent.LeftToSweeper => (LogLevel.Warning, "left messages to the sweeper"),
        RunnerEvent.ProcessedDespiteError =>
            (LogLevel.Warning, "has been processed despite an error"),
        RunnerEvent.Parked => (LogLevel.Error, "failed and is parked"),
        RunnerEvent.ParkedIncomplete => (LogLevel.Error, "is parked"),
        RunnerEvent.ParkedBehindAttempt =>
            (LogLevel.Error, "is parked, because an interrupted side effect has the same id"),
        RunnerEvent.OutgoingParked => (LogLevel.Error, "sent a message that is parked"),
        RunnerEvent.Mismatch =>
            (LogLevel.Error, "is a mismatch: its id is known with other content"),
        RunnerEvent.Unstorable => (LogLevel.Error, "cannot be stored"),
        _ => throw new ArgumentOutOfRangeException(nameof(what)),
    };
}

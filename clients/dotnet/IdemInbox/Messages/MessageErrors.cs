using System.Data.Common;
using System.Net.Sockets;
using System.Text;
using Npgsql;

namespace IdemInbox;

/// <summary>
/// From a handler or a publisher: repeating cannot help, so the message is parked until an operator
/// replays it.
/// </summary>
public sealed class InvalidMessageException(string? message = null, Exception? innerException = null)
    : Exception(message, innerException);

/// <summary>
/// From a handler: try the message again later. An <see cref="InboxConsumer"/> has it redelivered,
/// and counts no failure.
/// </summary>
public sealed class RetryLaterException(string? message = null, Exception? innerException = null)
    : Exception(message, innerException)
{
    /// <summary>When a runner tries again. Null leaves it to the consumer's schedule.</summary>
    public TimeSpan? After { get; init; }
}

internal enum ErrorKind
{
    Invalid,
    Later,
    LostConnection,
    Transient,
    Other,
}

// Decides whether an error is the message's fault. EF Core, HttpClient and tasks wrap the error
// that tells, so the first one that is recognized decides. clients/tests/packages/errors.json has examples.
internal static class MessageErrors
{
    private const string LostRaceKey = "IdemInbox.LostRace";

    // So many tries of a message may ask for less than the shortest delay.
    private const int QuickTries = 10;

    private static readonly TimeSpan ShortestDelay = TimeSpan.FromMilliseconds(500);

    // The server, the schema or another transaction is at fault.
    private static readonly string[] TransientStates =
        ["0A", "25006", "25P03", "26", "3F", "40", "42", "53", "55", "57014", "58", "XX"];

    public static T? Find<T>(this Exception? error) where T : Exception =>
        WithCauses(error).OfType<T>().FirstOrDefault();

    // For a bus, whose retry policy would otherwise repeat what the try has written without its claim.
    public static bool ForbidsRetry(this Exception error) => WithCauses(error).Any(ClaimTransaction.WasEnded);

    public static ErrorKind Kind(this Exception error) => OwnKind(Decisive(error));

    // Whether the transaction lost to a concurrent one, and may succeed if it is repeated at once.
    public static bool IsConflict(this Exception error) => IsOwnConflict(Decisive(error));

    // For EF Core's concurrency error. A lost race is repeated at once, and then transient. Anything
    // else is the message's failure. Without a diagnosis, it is taken for a lost race.
    public static void SetLostRace(this Exception error, bool lost) => error.Data[LostRaceKey] = lost;

    // The delay that a RetryLaterException asks for.
    public static TimeSpan? Delay(this Exception error) =>
        (Decisive(error) as RetryLaterException)?.After;

    // The same for what a loop retries, which a delay of zero would make spin.
    public static TimeSpan? DelayInLoop(this Exception error, int tryNumber)
    {
        var delay = error.Delay();
        var mayBeShort = delay > TimeSpan.Zero && tryNumber <= QuickTries;
        return delay < ShortestDelay && !mayBeShort ? ShortestDelay : delay;
    }

    public static Exception Decisive(this Exception error) =>
        WithCauses(error).FirstOrDefault(each => OwnKind(each) != ErrorKind.Other) ?? error;

    // Depth first.
    private static IEnumerable<Exception> WithCauses(Exception? error) => error switch
    {
        null => [],
        AggregateException group => group.InnerExceptions.SelectMany(WithCauses).Prepend(error),
        _ => WithCauses(error.InnerException).Prepend(error),
    };

    // This package does not reference EF Core.
    private static bool IsOwnConflict(Exception error) =>
        error is PostgresException { SqlState: "40001" or "40P01" }
        || (error.GetType().FullName == "Microsoft.EntityFrameworkCore.DbUpdateConcurrencyException"
            && error.Data[LostRaceKey] is not false);

    private static ErrorKind OwnKind(Exception error) => error switch
    {
        InvalidMessageException or EncoderFallbackException => ErrorKind.Invalid,
        RetryLaterException => ErrorKind.Later,
        _ when ClaimTransaction.WasEnded(error) => ErrorKind.Invalid,
        PostgresException { SqlState: ['2', '2', ..] or ['5', '4', ..] } => ErrorKind.Invalid,
        PostgresException { SqlState: ['0', '8', ..] or ['5', '7', 'P', ..] } => ErrorKind.LostConnection,
        PostgresException { SqlState: var state } =>
            TransientStates.Any(prefix => state.StartsWith(prefix, StringComparison.Ordinal)) ? ErrorKind.Transient : ErrorKind.Other,
        NpgsqlException { InnerException: IOException or SocketException } => ErrorKind.LostConnection,
        HttpRequestException { StatusCode: { } status } =>
            (int)status is 408 or 429 or 502 or 503 or 504 ? ErrorKind.Transient : ErrorKind.Other,
        HttpRequestException { HttpRequestError: HttpRequestError.ConnectionError or HttpRequestError.NameResolutionError }
            or HttpIOException or SocketException or TimeoutException or DbException { IsTransient: true } => ErrorKind.Transient,
        OperationCanceledException => ErrorKind.Transient,      // a timeout: the caller's own cancellation is not classified
        _ => IsOwnConflict(error) ? ErrorKind.Transient : ErrorKind.Other,
    };
}

using System.Data.Common;
using System.Globalization;
using System.Net.Sockets;
using System.Text;
using Npgsql;

namespace IdemInbox;

/// <summary>
/// From the handler of an <see cref="InboxConsumer"/>, or from a publisher: repeating cannot help, so the message is
/// parked until an operator replays it.
/// </summary>
public sealed class InvalidMessageException(string? message = null, Exception? innerException = null)
    : Exception(message, innerException);

/// <summary>From the handler of an <see cref="InboxConsumer"/>: redeliver the message, and count no failure.</summary>
public sealed class RetryLaterException(string? message = null, Exception? innerException = null)
    : Exception(message, innerException);

internal enum ErrorKind
{
    Invalid,
    Later,
    LostConnection,
    Transient,
    Other,
}

// Decides whether an error is the message's fault. EF Core and HttpClient wrap the error that tells.
internal static class MessageErrors
{
    // The server, the schema or another transaction is at fault.
    private static readonly string[] TransientStates =
        ["0A", "25006", "25P03", "26", "3F", "40", "42", "53", "55", "57014", "58", "XX"];

    public static T? Find<T>(this Exception? error) where T : Exception =>
        error as T ?? error?.InnerException.Find<T>();

    public static ErrorKind Kind(this Exception error) => error switch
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
        _ => error.InnerException?.Kind() ?? ErrorKind.Other,
    };

    public static string Describe(this Exception error)
    {
        var cause = error.GetBaseException();
        return Printable($"{error.GetType().Name}: {error.Message}" + (cause == error ? "" : $" ({cause.Message})"), 2000);
    }

    // One line of ASCII, because an error may quote the very bytes that PostgreSQL rejected.
    public static string Printable(string text, int limit) => string.Concat(text.Take(limit).Select(
        unit => unit is >= ' ' and <= '~' ? $"{unit}" : string.Create(CultureInfo.InvariantCulture, $"\\u{(int)unit:x4}")));
}

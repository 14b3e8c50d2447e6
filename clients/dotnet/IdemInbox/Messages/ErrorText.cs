using System.Globalization;

namespace IdemInbox;

// The text under which an error is stored and logged.
internal static class ErrorText
{
    public static string Describe(this Exception error)
    {
        var cause = error.GetBaseException();
        // The handler's own error may wrap another one.
        var detail = ClaimTransaction.WasEnded(error) && error.InnerException is { } own ? own.Describe() : cause.Message;
        return Printable($"{error.GetType().Name}: {error.Message}" + (cause == error ? "" : $" ({detail})"), 2000);
    }

    // One line of ASCII, because an error may quote the very bytes that PostgreSQL rejected.
    public static string Printable(string text, int limit) => string.Concat(text.Take(limit).Select(
        unit => unit is >= ' ' and <= '~' ? $"{unit}" : string.Create(CultureInfo.InvariantCulture, $"\\u{(int)unit:x4}")));
}

namespace IdemInbox;

// The inbox's limits on a body. Sending one just to have it refused would take gigabytes.
internal static class Sizes
{
    // Every jsonb value is smaller.
    public const int JsonbLimit = 1 << 28;

    // Of a letter that can be retried.
    private const int LargestBody = 1 << 24;

    public static bool IsTooLargeToRetry(byte[]? body) => body?.Length > LargestBody;

    // For a body that is to be parked in a jsonb string.
    public static void CheckPayload(byte[]? body)
    {
        if (body?.Length >= JsonbLimit / 4 && (body.Length >= JsonbLimit || EscapedLength(body) >= JsonbLimit))
            throw new InvalidMessageException(
                $"A body of {body.Length} bytes is too large to park; the limit is 256 MB once it is escaped.");
    }

    // That of encode(body, 'escape').
    private static long EscapedLength(byte[] body)
    {
        long length = 0;
        foreach (var each in body)
            length += each switch { 0 or > 127 => 4, (byte)'\\' => 2, _ => 1 };
        return length;
    }
}

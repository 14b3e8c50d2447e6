using System.Security.Cryptography;
using System.Text.Json;
using System.Text.RegularExpressions;
using Microsoft.AspNetCore.Http;
using Microsoft.AspNetCore.Http.Extensions;
using Microsoft.AspNetCore.Http.Features;
using Microsoft.AspNetCore.WebUtilities;
using Microsoft.Net.Http.Headers;

namespace IdemInbox;

// A request's key, message id and content.
internal static partial class RequestIdentity
{
    // The draft specifies a quoted string, but many clients omit the quotes. Both name the same key.
    public static string? Key(HttpRequest request) =>
        request.Headers["Idempotency-Key"] is [{ } header] && KeySyntax().Match(header) is { Success: true } match
            ? string.Concat(match.Groups["c"].Captures.Select(character => character.Value)) : null;

    // The digest has a fixed length, so no caller and key can spell another pair.
    public static string MessageId(HttpRequest request, string caller, string key) =>
        Digest([caller, request.Method.ToUpperInvariant()]) + ":" + key;

    public static async Task<string> ContentAsync(HttpRequest request, CancellationToken cancellation)
    {
        List<object> parts = [request.GetEncodedPathAndQuery()];
        if (request.HttpContext.Features.Get<IFormFeature>()?.Form is { } form)
        {
            // Earlier middleware, such as antiforgery, has consumed the body.
            parts.Add(form.ToDictionary(field => field.Key, field => field.Value.ToArray()));
            foreach (var file in form.Files)
            {
                await using var stream = file.OpenReadStream();
                parts.AddRange([file.Name, file.FileName, await SHA256.HashDataAsync(stream, cancellation)]);
            }
        }
        else
        {
            request.EnableBuffering();
            request.Body.Position = 0;
            if (await SectionsAsync(request, cancellation) is { } sections)
                parts.Add(sections);
            else
            {
                request.Body.Position = 0;
                parts.Add(await SHA256.HashDataAsync(request.Body, cancellation));
            }
            request.Body.Position = 0;
        }
        return Digest(parts);
    }

    // Clients choose a new boundary for each try. Null if the body is not multipart. Unlike ReadFormAsync(),
    // this leaves the body to a handler that streams it.
    private static async Task<byte[]?> SectionsAsync(HttpRequest request, CancellationToken cancellation)
    {
        if (!MediaTypeHeaderValue.TryParse(request.ContentType, out var type)
            || !type.Type.Equals("multipart", StringComparison.OrdinalIgnoreCase)
            || HeaderUtilities.RemoveQuotes(type.Boundary).Value is not { Length: > 0 and <= 70 } boundary)
            return null;
        using var digest = IncrementalHash.CreateHash(HashAlgorithmName.SHA256);
        var reader = new MultipartReader(boundary, request.Body);
        try
        {
            while (await reader.ReadNextSectionAsync(cancellation) is { } section)
                digest.AppendData(JsonSerializer.SerializeToUtf8Bytes<object?[]>(
                    [section.Headers, await SHA256.HashDataAsync(section.Body, cancellation)]));
        }
        catch (Exception error) when (error is InvalidDataException or IOException and not BadHttpRequestException)
        {
            return null;    // malformed, which is for the handler to answer
        }
        return digest.GetHashAndReset();
    }

    private static string Digest(List<object> parts) =>
        Convert.ToBase64String(SHA256.HashData(JsonSerializer.SerializeToUtf8Bytes(parts)));

    [GeneratedRegex("""^(?:"(?:(?<c>[ -~-["\\]])|\\(?<c>["\\])){1,255}"|(?<c>[!-~-[",\\]]){1,255})\z""")]
    private static partial Regex KeySyntax();
}

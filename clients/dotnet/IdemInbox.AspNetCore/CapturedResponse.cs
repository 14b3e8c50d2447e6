using System.IO.Compression;
using System.Text.Json;
using Microsoft.AspNetCore.Http;

namespace IdemInbox;

// A response, and its stored form: {"status", "headers", "body"}, with the body in gzip and base64.
internal sealed record CapturedResponse(int Status, Dictionary<string, string?[]> Headers, byte[] Body) : IResult
{
    public static CapturedResponse? FromJson(string? json)
    {
        if (json is not ['{', ..] ||
            JsonSerializer.Deserialize<CapturedResponse>(json, JsonSerializerOptions.Web) is not { Body: not null } stored)
            return null;
        using var gzip = new GZipStream(new MemoryStream(stored.Body), CompressionMode.Decompress);
        using var body = new MemoryStream();
        gzip.CopyTo(body);
        return stored with { Body = body.ToArray() };
    }

    // What to store, best first. A 200 without a Location would say nothing without its body.
    public IEnumerable<CapturedResponse> Fallbacks()
    {
        yield return this;
        var kept = Headers.Where(header => header.Key.Equals("Location", StringComparison.OrdinalIgnoreCase)).ToDictionary();
        if (kept.Count == 0 && Status == StatusCodes.Status200OK)
            yield break;
        kept["Idempotent-Body-Omitted"] = ["true"];
        yield return new(Status, kept, []);
    }

    public string ToJson()
    {
        using var body = new MemoryStream();
        using (var gzip = new GZipStream(body, CompressionLevel.Optimal))
            gzip.Write(Body);
        // Cookies are often credentials, which do not belong in the inbox.
        var headers = new Dictionary<string, string?[]>(Headers, StringComparer.OrdinalIgnoreCase);
        headers.Remove("Set-Cookie");
        return JsonSerializer.Serialize(new CapturedResponse(Status, headers, body.ToArray()), JsonSerializerOptions.Web);
    }

    public async Task ExecuteAsync(HttpContext httpContext)
    {
        httpContext.Response.StatusCode = Status;
        foreach (var (name, values) in Headers)
            httpContext.Response.Headers[name] = values;
        if (Body.Length > 0)
            await httpContext.Response.Body.WriteAsync(Body, httpContext.RequestAborted);
    }
}

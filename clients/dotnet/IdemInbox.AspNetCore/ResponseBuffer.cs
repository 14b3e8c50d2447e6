using Microsoft.AspNetCore.Http;
using Microsoft.AspNetCore.Http.Features;

namespace IdemInbox;

// Stands in for the response while the handler runs, so that even a flush sends nothing before the commit.
internal sealed class ResponseBuffer(IHttpResponseFeature real) : HttpResponseFeature
{
    private readonly Stack<(Func<object, Task> Callback, object State)> starting = [];

    // Returns what the handler produced, and leaves the real response as it was.
    public static async Task<CapturedResponse> CaptureAsync(HttpContext http, RequestDelegate handler)
    {
        var real = http.Features.GetRequiredFeature<IHttpResponseFeature>();
        var realBody = http.Features.GetRequiredFeature<IHttpResponseBodyFeature>();
        var before = real.Headers.ToDictionary(StringComparer.OrdinalIgnoreCase);
        // The headers are shared because Response.Cookies keeps a reference to them.
        var buffer = new ResponseBuffer(real) { StatusCode = real.StatusCode, Headers = real.Headers };
        using var bytes = new MemoryStream();
        var body = new StreamResponseBodyFeature(bytes);
        http.Features.Set<IHttpResponseFeature>(buffer);
        http.Features.Set<IHttpResponseBodyFeature>(body);
        try
        {
            await handler(http);
            while (buffer.starting.TryPop(out var next))
                await next.Callback(next.State);
            await body.CompleteAsync();
            // Headers from earlier middleware, such as a request id, belong to this request only.
            var headers = real.Headers.Where(header => before.GetValueOrDefault(header.Key) != header.Value);
            return new(buffer.StatusCode,
                headers.ToDictionary(header => header.Key, header => header.Value.ToArray()), bytes.ToArray());
        }
        finally
        {
            http.Features.Set(real);
            http.Features.Set(realBody);
            real.Headers.Clear();
            foreach (var (name, value) in before)
                real.Headers[name] = value;
        }
    }

    public override void OnStarting(Func<object, Task> callback, object state) => starting.Push((callback, state));

    public override void OnCompleted(Func<object, Task> callback, object state) => real.OnCompleted(callback, state);
}

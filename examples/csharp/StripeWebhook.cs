// A receiver of Stripe's webhooks for a host that freezes between requests. docs/packages/webhooks.md
// has its migration, and explains its options. Run it like this:
//
//     WEBHOOK_SECRET=whsec_... CRON_SECRET=... ConnectionStrings__Shop="Host=..." dotnet run StripeWebhook.cs
//
// Without the lines that begin with #:, it is Program.cs for "dotnet new web" with the package IdemInbox.
// With EF Core, register the runner on your context instead, with the same options. Do not add
// AddIdemInboxMaintenance(), which would keep the database awake.
//
// Have the host's cron request /cron with "Authorization: Bearer" and CRON_SECRET. ASP.NET Core answers
// an exception with 500.
#:sdk Microsoft.NET.Sdk.Web
#:project ../../clients/dotnet/IdemInbox
#:property PublishAot=false
using System.Security.Cryptography;
using System.Text;
using System.Text.Json.Nodes;
using IdemInbox;
using Npgsql;

var builder = WebApplication.CreateBuilder(args);
string Setting(string name) =>  // anyone could sign with an empty secret
    builder.Configuration[name] is { Length: > 0 } value ? value : throw new InvalidOperationException($"Set {name}.");
var (secret, cron) = (Encoding.UTF8.GetBytes(Setting("WEBHOOK_SECRET")), "Bearer " + Setting("CRON_SECRET"));

builder.Services.AddSingleton(NpgsqlDataSource.Create(Setting("ConnectionStrings:Shop")));
builder.Services.AddIdemInboxRunner("webhooks", RecordPaymentAsync, (_, options) =>
{
    options.Fingerprint = BodyComparison.None;
    options.Polling = false;
    options.Maintain = true;
    options.TimeLimit = options.PublishTimeout = TimeSpan.FromSeconds(5);
});
var app = builder.Build();
var runner = app.Services.GetRequiredKeyedService<InboxRunner>("webhooks");

app.MapPost("/webhook", async (HttpRequest request) =>
{
    using var stream = new MemoryStream();
    await request.Body.CopyToAsync(stream);
    var body = stream.ToArray();
    if (!IsSigned(request.Headers["Stripe-Signature"].ToString(), body))
        return Results.Unauthorized();
    await runner.HandleAsync(new((string)JsonNode.Parse(body)!["id"]!, body));
    return Results.NoContent();
});

app.MapGet("/cron", async (HttpRequest request) =>
{
    if (!IsSame(request.Headers.Authorization.ToString(), cron))
        return Results.Unauthorized();
    var answer = new JsonObject { ["done"] = await runner.RunDueAsync(TimeSpan.FromSeconds(20)) };
    return Results.Text(answer.ToJsonString(), "application/json");   // also works in a trimmed program
});

app.Run();

static async Task RecordPaymentAsync(InboxWork work, CancellationToken cancellation)
{
    var json = JsonNode.Parse(work.Message.Body)!;
    if ((string?)json["type"] != "invoice.paid")
        return;
    await using var insert = new NpgsqlCommand("INSERT INTO payment VALUES ($1) ON CONFLICT DO NOTHING", work.Connection);
    insert.Parameters.AddWithValue((string)json["data"]!["object"]!["id"]!);
    await insert.ExecuteNonQueryAsync(cancellation);
}

bool IsSigned(string header, byte[] body)  // the header is t=SECONDS,v1=HEX, possibly with more than one v1
{
    var fields = header.Split(',');
    var seconds = fields.FirstOrDefault(field => field.StartsWith("t=", StringComparison.Ordinal))?[2..];
    if (!uint.TryParse(seconds, out var sentAt) || Math.Abs(DateTimeOffset.UtcNow.ToUnixTimeSeconds() - sentAt) > 300)
        return false;
    byte[] signed = [.. Encoding.UTF8.GetBytes(seconds + "."), .. body];
    var expected = "v1=" + Convert.ToHexStringLower(HMACSHA256.HashData(secret, signed));
    return fields.Any(field => IsSame(field, expected));
}

static bool IsSame(string given, string expected) =>
    CryptographicOperations.FixedTimeEquals(Encoding.UTF8.GetBytes(given), Encoding.UTF8.GetBytes(expected));

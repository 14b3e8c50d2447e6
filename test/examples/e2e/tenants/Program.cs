// The host in which test_tenants.py runs examples/dotnet/Tenants.cs. It reloads the tenants from appsettings.json.
using System.Text;
using IdemInbox;

var builder = WebApplication.CreateBuilder(args);
builder.Services.AddSingleton<UnsentMessagePublisher>((message, _) => Console.Out.WriteLineAsync(
    $"published {InboxHeaders.FromJson(message.Headers)["tenant"]} {message.Properties.OrderingKey}"));
builder.Services.AddSingleton<Tenants>().AddHostedService(provider => provider.GetRequiredService<Tenants>());
var app = builder.Build();
var tenants = app.Services.GetRequiredService<Tenants>();
tenants.Pause = tenants.PauseAfterError = TimeSpan.FromSeconds(1);

app.MapPost("/", async (Delivery delivery) =>
{
    var (id, body, tenant) = (delivery.Id, Encoding.UTF8.GetBytes(delivery.Body), delivery.Tenant);
    try
    {
        await tenants.HandleAsync(new(id, body, [new("tenant", tenant)]) { Key = delivery.Key });
        return Results.NoContent();
    }
    catch (InvalidMessageException)
    {
        return Results.BadRequest();
    }
});
app.Run();

internal sealed record Delivery(string? Id, string Body, string? Tenant, string? Key);

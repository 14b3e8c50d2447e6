// A consumer under each framework: dotnet run masstransit, dotnet run wolverine. "dotnet run
// confirm" is a second MassTransit service, fed by the first. NPGSQL and AMQP_URL name the servers.
using Bookstore;
using Microsoft.Extensions.Hosting;

var postgres = Environment.GetEnvironmentVariable("NPGSQL") ?? "Host=localhost;Username=postgres";
var broker = new Uri(Environment.GetEnvironmentVariable("AMQP_URL") ?? "amqp://guest:guest@localhost");
var builder = Host.CreateApplicationBuilder();
if (args is ["masstransit"])
    WithMassTransit.Add<ReserveStock>(builder.Services, postgres, broker);
else if (args is ["confirm"])
    WithMassTransit.Add<ConfirmOrder>(builder.Services, postgres, broker);
else
    WithWolverine.Add(builder.Services, postgres, broker);
await builder.Build().RunAsync();

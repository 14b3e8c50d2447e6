using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Hosting;
using Microsoft.Extensions.Logging;
using Npgsql;

namespace IdemInbox;

// The host behind each broker's RunAsync(). This folder is compiled into the brokers' packages, so
// that IdemInbox itself need not depend on Microsoft.Extensions.Hosting.
internal static class StandaloneHost
{
    public static async Task RunAsync(
        NpgsqlDataSource? database, string name, InboxHandler handler, InboxRunnerOptions options,
        Action<InboxRunnerBuilder> addSource, CancellationToken cancellation)
    {
        await using var own = database == null ? DatabaseEnvironment.CreateDataSource() : null;
        var builder = Host.CreateEmptyApplicationBuilder(null);
        builder.Logging.AddConsole(console => console.LogToStandardErrorThreshold = LogLevel.Trace)
            .AddFilter("Microsoft", LogLevel.Critical);
        addSource(builder.Services
            .Configure<HostOptions>(host => host.ShutdownTimeout += options.Grace)
            .AddSingleton(database ?? own!)
            .AddRunner(name, DataSourceDriver.From(handler), _ => options with { }));
        using var host = builder.Build();
        var services = host.Services.GetServices<IHostedService>().OfType<BackgroundService>().ToList();
        var exitCode = Environment.ExitCode;
        await host.RunAsync(cancellation);
        Environment.ExitCode = exitCode;    // the caller gets the exception instead
        // A source that fails stops the host, which does not pass the error on.
        foreach (var service in services)
            if (service.ExecuteTask is { IsFaulted: true } failed)
                await failed;
    }
}

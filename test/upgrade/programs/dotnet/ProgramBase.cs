using System.Text;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Hosting;
using Microsoft.Extensions.Logging;
using Npgsql;

// Some tests change the environment, or listen to all spans of the process.
[assembly: Xunit.v3.Parallelization(Mode = Xunit.Sdk.ParallelMode.None)]

namespace Programs;

// Gives each test a pool, a log and a name of its own, on the servers that ../run has started.
public abstract class ProgramBase : IAsyncDisposable
{
    protected static readonly TimeSpan TimeToWait = TimeSpan.FromMinutes(2);

    protected static readonly string ConnectionString =
        $"Host={Variable("PGHOST")};Port={Variable("PGPORT")};Database={Variable("PGDATABASE")}";

    protected NpgsqlDataSource Source { get; } = NpgsqlDataSource.Create(ConnectionString);

    // For the test's consumer, queue, schema or role.
    protected string Name { get; } = $"t{Guid.NewGuid():N}";

    protected RecordedLog Log { get; } = new();

    public virtual async ValueTask DisposeAsync()
    {
        await Source.DisposeAsync();
        GC.SuppressFinalize(this);
    }

    protected static string Variable(string name) => Environment.GetEnvironmentVariable(name)
        ?? throw new InvalidOperationException($"{name} is not set; use test/upgrade/programs/run.");

    protected static ConsumedMessage Message(string? id, string body = "") =>
        new(id, Encoding.UTF8.GetBytes(body));

    protected static Task DoNothing(InboxWork work, CancellationToken cancellation) => Task.CompletedTask;

    protected static Task UntilAsync(Func<bool> state) => UntilAsync(() => Task.FromResult(state()));

    protected static async Task UntilAsync(Func<Task<bool>> state)
    {
        using var timeout = new CancellationTokenSource(TimeToWait);
        while (!await state())
            await Task.Delay(20, timeout.Token);
    }

    // Returns the first value, if there is one.
    protected async Task<object?> SqlAsync(string sql, params object[] values)
    {
        await using var command = Source.CreateCommand(sql);
        foreach (var value in values)
            command.Parameters.AddWithValue(value);
        return await command.ExecuteScalarAsync();
    }

    protected InboxRunner Runner(InboxHandler handler, InboxRunnerOptions? options = null) =>
        new(Source, Name, handler, Log.CreateLogger(""), options);

    // A host that has Source and Log, and has not been started.
    protected IHost BuildHost(Action<IServiceCollection> register)
    {
        var builder = Host.CreateEmptyApplicationBuilder(null);
        builder.Logging.AddProvider(Log);
        register(builder.Services.AddSingleton(Source));
        return builder.Build();
    }
}

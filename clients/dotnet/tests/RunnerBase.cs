using System.Globalization;
using Bookstore;
using IdemInbox;
using Microsoft.EntityFrameworkCore;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Logging;
using Npgsql;

namespace Packages;

// The base of tests of InboxRunner. With EF Core, the contexts are pooled and retry on failure.
public abstract class RunnerBase(Edition edition, bool efCore = false)
    : VerdictsBase(edition), ILoggerProvider, IAsyncLifetime
{
    protected static readonly TimeSpan Patience = TimeSpan.FromMinutes(3);

    readonly List<ServiceProvider> containers = [];

    protected bool EfCore => efCore;

    // A handler that waits for this ignores its token.
    protected TaskCompletionSource Gate { get; } =
        new(TaskCreationOptions.RunContinuationsAsynchronously);

    protected InboxHandler Reserves => (work, _) =>
        Reserve(work.Connection, long.Parse(work.Message.Id, CultureInfo.InvariantCulture));

    public ILogger CreateLogger(string categoryName) =>
        categoryName.StartsWith("IdemInbox", StringComparison.Ordinal)
        ? this : Microsoft.Extensions.Logging.Abstractions.NullLogger.Instance;

    public async ValueTask InitializeAsync() => await Schedule("1 hour");

    public async ValueTask DisposeAsync()
    {
        Gate.TrySetResult();
        foreach (var container in containers)
            await container.DisposeAsync();
        GC.SuppressFinalize(this);
    }

    public void Dispose() => GC.SuppressFinalize(this);

    protected static ConsumedMessage Order(int number, bool redelivered = false) =>
        new(number, "body"u8.ToArray()) { Redelivered = redelivered };

    protected Task Schedule(string delay) => Ask(
        $"SELECT idem_register($consumer), idem_set_schedule($consumer, '{delay}', '{delay}')");

    protected Task Until(string condition) =>
        Wait.UntilAsync(async () => await Ask(condition) is true);

    protected Task UntilOrders(int count) =>
        Until($"SELECT count(*) = {count} FROM reservation WHERE consumer = $consumer");

    protected Task<object?> Errors() =>
        Ask("SELECT string_agg(error, ', ') FROM idem_attention WHERE consumer = $consumer");

    protected string[] Lines(string part) =>
        [.. Logged.Select(line => line.Text).Where(text => text.Contains(part))];

    protected virtual DbContextOptionsBuilder Configure(DbContextOptionsBuilder options) => options;

    // Without a Schema, although the inbox is off the search path.
    protected InboxRunner Runner(
        InboxHandler handler, Action<InboxRunnerOptions>? configure = null, string settings = "")
    {
        void Options(IServiceProvider _, InboxRunnerOptions options)
        {
            (options.Interval, options.Grace) = (TimeSpan.FromMilliseconds(20), TimeSpan.Zero);
            configure?.Invoke(options);
        }

        var services = new ServiceCollection().AddLogging(logging => logging.AddProvider(this))
            .AddSingleton(_ => NpgsqlDataSource.Create($"{Server.Name};{settings}"));
        if (efCore)
            services.AddDbContextPool<BookstoreContext>((provider, options) => Configure(options.UseNpgsql(
                    provider.GetRequiredService<NpgsqlDataSource>(),
                    npgsql => npgsql.EnableRetryOnFailure())))
                .AddIdemInboxRunner<BookstoreContext>(
                    Name, (_, work, token) => handler(work, token), Options);
        else
            services.AddIdemInboxRunner(Name, handler, Options);
        containers.Add(services.BuildServiceProvider());
        return containers[^1].GetRequiredKeyedService<InboxRunner>(Name);
    }
}

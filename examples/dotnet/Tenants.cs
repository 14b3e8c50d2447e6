// A database for each tenant, as docs/packages/tenants.md describes. Copy this file, and add the package
// IdemInbox.EntityFrameworkCore:
//
//     services.AddSingleton<UnsentMessagePublisher>(new ConfirmedPublisher(url).PublishAsync);
//     services.AddSingleton<Tenants>().AddHostedService(provider => provider.GetRequiredService<Tenants>());
//
// These lines replace AddIdemInboxRunner() and AddIdemInboxMaintenance(). A host can register only one
// runner for each consumer's name, so use this class for a few tenants too. An endpoint then calls:
//
//     await tenants.HandleAsync(new(id, body, [new("tenant", tenant)]));
//
// Answer InvalidMessageException with 400, and any other exception with an error that makes the sender
// try again. Each call has up to four connections, so limit how many run at once. The setting
// Logging__LogLevel__Tenants=Warning hides the line with which each new runner logs its start.
//
// A runner that polls keeps connections open, which many databases cannot afford. So each call gets a
// runner of its own, and a loop visits the databases in turn for their retries, sends and maintenance.
//
// A setting such as Tenants:acme has a tenant's connection string, and may be added or removed at any time.
// Each database needs an inbox with the consumer "billing" and the sender "web", and this table:
//
//     CREATE TABLE invoice (id serial PRIMARY KEY, item text);
//
// To run an EF Core migration in each, call Database.MigrateAsync() on a context with its connection string.
using System.ComponentModel.DataAnnotations.Schema;
using System.Text;
using System.Text.RegularExpressions;
using IdemInbox;
using Microsoft.EntityFrameworkCore;
using Microsoft.Extensions.Configuration;
using Microsoft.Extensions.Hosting;
using Microsoft.Extensions.Logging;
using Npgsql;

// publish gives an outgoing message to your broker, and waits for the confirmation. It must be thread-safe.
internal sealed partial class Tenants(IConfiguration settings, UnsentMessagePublisher publish, ILoggerFactory loggers)
    : BackgroundService
{
    // For a handler, and for a publish or an effect. No try begins in the last 13 seconds of a runner's
    // visit, which are twice this limit and three more, so raise the times together.
    private static readonly TimeSpan TimeLimit = TimeSpan.FromSeconds(5);
    private static readonly TimeSpan RunnerTime = TimeSpan.FromSeconds(20), RelayTime = TimeSpan.FromSeconds(15);

    // How many visits run at once. Each has at most four connections.
    private readonly SemaphoreSlim turns = new(8);

    // Between a tenant's visits.
    public TimeSpan Pause { get; set; } = TimeSpan.FromSeconds(30);

    public TimeSpan PauseAfterError { get; set; } = TimeSpan.FromSeconds(120);

    // After an InvalidMessageException, reject the message. After any other exception, have it sent again.
    public async Task HandleAsync(ConsumedMessage message, CancellationToken cancellation = default)
    {
        var tenant = TenantOf(message.Headers);
        // This process may not have heard of a new tenant yet, so its message is not invalid.
        await using var database = DatabaseOf(tenant) ?? throw new KeyNotFoundException($"The tenant {tenant} is unknown.");
        await using var runner = RunnerOn(database, tenant);
        await runner.HandleAsync(message, cancellation);
    }

    public override void Dispose()
    {
        base.Dispose();
        turns.Dispose();
    }

    protected override async Task ExecuteAsync(CancellationToken stoppingToken)
    {
        var visits = new Dictionary<string, Task>();    // until the pause after each has ended
        while (!stoppingToken.IsCancellationRequested)
        {
            visits = visits.Where(visit => !visit.Value.IsCompleted).ToDictionary();
            foreach (var tenant in settings.GetSection("Tenants").GetChildren().Select(setting => setting.Key))
                if (!visits.ContainsKey(tenant))
                    visits[tenant] = VisitAndPauseAsync(tenant, stoppingToken);
            await Task.Delay(TimeSpan.FromSeconds(1), stoppingToken).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        }
        await Task.WhenAll(visits.Values).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
    }

    private static string TenantOf(IReadOnlyDictionary<string, object?> headers) =>
        headers.GetValueOrDefault("tenant") is string tenant && TenantName().IsMatch(tenant)
            ? tenant
            : throw new InvalidMessageException("The message has no valid tenant.");

    // A missing id or message key stays missing.
    private static string? Prefixed(ConsumedMessage message, string? name) =>
        string.IsNullOrEmpty(name) ? null : $"{TenantOf(message.Headers)}/{name}";

    // The runner does not know this context, so the handler must save it. The context gets nothing from
    // AddDbContext(), so add your interceptors and other options here.
    private static async Task BillAsync(InboxWork work, CancellationToken cancellation)
    {
        var tenant = TenantOf(work.Message.Headers);
        await using var shop = new Shop(new DbContextOptionsBuilder<Shop>().UseNpgsql(work.Connection).Options);
        await shop.Database.UseTransactionAsync(work.Transaction, cancellation);
        shop.Add(new Invoice(0, Encoding.UTF8.GetString(work.Message.Body!)));
        await shop.SaveChangesAsync(cancellation);
        await work.Outbox.SendAsync("charge", work.Message.Body, InboxHeaders.ToJson([new("tenant", tenant)]),
            new InboxProperties { IdName = $"{tenant}/charge" }, cancellation);
    }

    // An effect, which would call your payment provider.
    private static Task ChargeAsync(UnsentMessage payment, CancellationToken cancellation)
    {
        var (tenant, item) = (TenantOf(InboxHeaders.FromJson(payment.Headers)), Encoding.UTF8.GetString(payment.Body));
        return Console.Out.WriteLineAsync($"charged {tenant} {item} {payment.IdempotencyKey}");
    }

    [GeneratedRegex(@"\A[a-z0-9_]{1,40}\z")]
    private static partial Regex TenantName();

    [LoggerMessage(LogLevel.Error, "cannot serve the tenant {Tenant}")]
    private static partial void LogFailure(ILogger log, string tenant, Exception error);

    // A visit that leaves a backlog joins the queue again without a pause.
    private async Task VisitAndPauseAsync(string tenant, CancellationToken stopping)
    {
        var pause = PauseAfterError;
        await turns.WaitAsync(stopping);
        try
        {
            pause = await VisitAsync(tenant, stopping) ? Pause : TimeSpan.Zero;
        }
        catch (Exception error) when (!stopping.IsCancellationRequested)
        {
            LogFailure(LoggerOf(tenant), tenant, error);
        }
        finally
        {
            turns.Release();
        }
        await Task.Delay(pause, stopping);
    }

    // Returns false if the time has run out. The relay publishes what requests have sent.
    private async Task<bool> VisitAsync(string tenant, CancellationToken stopping)
    {
        await using var database = DatabaseOf(tenant);
        if (database == null)
            return true;    // it was removed while it waited
        bool isRunnerDone;
        await using (var runner = RunnerOn(database, tenant))
            isRunnerDone = await runner.RunDueAsync(RunnerTime, stopping);
        await using var relay = new InboxRelay(database, "web", LoggerOf(tenant),
            new() { Publisher = publish, Polling = false, TimeLimit = TimeLimit, PublishTimeout = TimeLimit });
        var isRelayDone = await relay.RunDueAsync(RelayTime, stopping);
        return isRunnerDone && isRelayDone;
    }

    // Disposing of the data source closes its connections.
    private NpgsqlDataSource? DatabaseOf(string tenant) => settings[$"Tenants:{tenant}"] is { Length: > 0 } connection
        ? NpgsqlDataSource.Create($"{connection};Maximum Pool Size=4")
        : null;

    private InboxRunner RunnerOn(NpgsqlDataSource database, string tenant) =>
        new(database, "billing", BillAsync, LoggerOf(tenant), new()
        {
            FindId = message => Prefixed(message, message.Id),
            FindKey = message => Prefixed(message, message.Key),
            Effects = new Dictionary<string, InboxEffect> { ["charge"] = new(ChargeAsync) },
            Publisher = publish,
            Maintain = true,
            Polling = false,
            Slots = 2,
            TimeLimit = TimeLimit,
            PublishTimeout = TimeLimit,
        });

    private ILogger LoggerOf(string tenant) => loggers.CreateLogger($"Tenants.{tenant}");
}

internal sealed class Shop(DbContextOptions<Shop> options) : DbContext(options)
{
    public DbSet<Invoice> Invoices => Set<Invoice>();
}

[Table("invoice")]
internal sealed record Invoice([property: Column("id")] int Id, [property: Column("item")] string Item);

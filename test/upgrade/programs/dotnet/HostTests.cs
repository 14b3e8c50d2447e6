using Microsoft.EntityFrameworkCore;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Diagnostics.HealthChecks;

namespace Programs;

public sealed class HostTests : ProgramBase
{
    [Fact]
    public async Task A_missing_inbox_fails_the_hosts_start()
    {
        using var host = BuildHost(services =>
            services.AddIdemInbox(options => options.Schema = Name).AddIdemInboxRunner(Name, DoNothing));
        var refusal = await Assert.ThrowsAsync<InvalidOperationException>(() => host.StartAsync());
        Assert.Contains($"there is no inbox in '{Name}'", refusal.Message);
    }

    [Fact]
    public async Task A_runner_adds_no_health_check()
    {
        using var host = BuildHost(services =>
        {
            services.AddIdemInboxRunner(Name, DoNothing);
            services.AddHealthChecks().AddIdemInbox();
        });
        var report = await host.Services.GetRequiredService<HealthCheckService>().CheckHealthAsync();
        Assert.Equal(("idem_inbox", HealthStatus.Healthy), (Assert.Single(report.Entries.Keys), report.Status));
    }

    [Fact]
    public async Task Each_message_has_a_scope_that_ends_before_a_keyed_publisher_is_called()
    {
        var steps = new List<string>();
        await HandleAsync(services => services.AddSingleton(steps)
            .AddKeyedSingleton<UnsentMessagePublisher>(Name, new UnsentMessagePublisher(async (_, _) => steps.Add("publish")))
            .AddIdemInboxRunner<Sender>(Name));
        Assert.Equal(["handle", "dispose", "publish"], steps);
    }

    [Fact]
    public async Task A_context_that_works_only_in_requests_does_not_fail_a_handler()
    {
        await HandleAsync(services => services
            .AddScoped<DbContext>(_ => throw new InvalidOperationException("There is no request."))
            .AddIdemInboxRunner(Name, DoNothing));
        Assert.Empty(Log.Problems);
    }

    [Theory]
    [InlineData(false)]
    [InlineData(true)]
    public async Task A_handler_may_write_an_entity_itself(bool withSql)
    {
        await SqlAsync("""
            DROP TABLE IF EXISTS "Gauge"; CREATE TABLE "Gauge" AS SELECT 1 AS "Id", 0 AS "Level"
            """);
        await HandleAsync(services => services.AddDbContext<Gauges>(options => options.UseNpgsql(ConnectionString))
            .AddIdemInboxRunner(Name, async (work, cancellation) =>
            {
                var context = work.Services.GetRequiredService<Gauges>();
                context.Attach(new Gauge { Id = 1 }).Entity.Level = 7;
                if (withSql)
                    await new Npgsql.NpgsqlCommand("""UPDATE "Gauge" SET "Level" = 7""", work.Connection)
                        .ExecuteNonQueryAsync(cancellation);
                else
                    await context.SaveChangesAsync(cancellation);
            }));
        Assert.Equal(7, await SqlAsync("""SELECT "Level" FROM "Gauge" """));
        Assert.Empty(Log.With("failed"));
    }

    async Task HandleAsync(Action<IServiceCollection> register)
    {
        using var host = BuildHost(register);
        await host.StartAsync();
        await host.Services.GetRequiredKeyedService<InboxRunner>(Name).HandleAsync(Message("1"));
        await host.StopAsync();
    }

    sealed class Sender(List<string> steps) : IInboxHandler, IDisposable
    {
        public Task HandleAsync(InboxWork work, CancellationToken cancellation)
        {
            steps.Add("handle");
            return work.Outbox.SendTextAsync("next", "", null, cancellation);
        }

        public void Dispose() => steps.Add("dispose");
    }

    sealed class Gauges(DbContextOptions<Gauges> options) : DbContext(options)
    {
        protected override void OnModelCreating(ModelBuilder modelBuilder) => modelBuilder.Entity<Gauge>();
    }

    sealed class Gauge
    {
        public int Id { get; set; }

        public int Level { get; set; }
    }
}

// AddIdemInboxMaintenance() finds the database and the inbox as a runner does. The inbox is off the search path.
using Bookstore;
using IdemInbox;
using Microsoft.EntityFrameworkCore;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Hosting;
using Microsoft.Extensions.Logging;
using Npgsql;

namespace Packages;

public class MaintenanceTests(PortableEdition edition, ExtensionEdition other) : RunnerBase(edition)
{
    [Theory]
    [InlineData("source")]
    [InlineData("runner")]
    [InlineData("runner without polling")]
    [InlineData("relay")]
    [InlineData("runner, and a source for another database")]
    public async Task Maintenance_needs_no_options(string registered)
    {
        var services = Maintained().AddDbContext<BookstoreContext>(options => options.UseNpgsql(Server.Name));
        object _ = registered switch
        {
            "source" => services.AddSingleton(provider => NpgsqlDataSource.Create(Server.Name)),
            "runner" => AddRunner(services),
            "runner without polling" => AddRunner(services, options => options.Polling = false),
            "relay" => services.AddIdemInboxRelay<BookstoreContext>(Name),
            _ => AddRunner(services.AddSingleton(provider => NpgsqlDataSource.Create(other.Name))),
        };
        await MaintainAsync(services, UntilExpired);
        Assert.Empty(Lines("idem_maintain"));
    }

    [Theory]
    [InlineData("any key", "skips")]
    [InlineData("scoped", "skips")]
    [InlineData("transient, with a scoped dependency", "cannot get")]
    [InlineData("failing", "cannot get")]
    public async Task No_runner_stops_the_start(string registered, string logged)
    {
        var services = Maintained().AddScoped<List<int>>().AddSingleton(_ => NpgsqlDataSource.Create(Server.Name));
        _ = registered switch
        {
            "any key" => services.AddKeyedSingleton(KeyedService.AnyKey, NewRunner),
            "scoped" => services.AddKeyedScoped("acme", NewRunner),
            "failing" => services.AddKeyedSingleton<InboxRunner>("acme", (_, _) => throw new KeyNotFoundException()),
            _ => services.AddKeyedTransient(
                "acme", (provider, _) => NewRunner(provider, provider.GetRequiredService<List<int>>())),
        };
        await MaintainAsync(services, async () =>
        {
            await UntilExpired();
            await UntilLogged(logged);
        });
    }

    [Fact]
    public async Task A_skipped_runner_needs_no_data_source()
    {
        await MaintainAsync(Maintained().AddKeyedScoped("acme", NewRunner), () => UntilLogged("option Maintain"));
        Assert.Single(Lines("skips the InboxRunner with the key 'acme'"));
    }

    [Fact]
    public async Task A_runner_is_served_once_it_can_be_created()
    {
        var services = Maintained().AddKeyedSingleton("acme", (provider, key) =>
            Lines("cannot get").Length == 0 ? throw new KeyNotFoundException() : NewRunner(provider, key));
        await MaintainAsync(services, UntilExpired);
    }

    // The remedy for a database that the maintenance service keeps awake.
    [Fact]
    public async Task The_option_Maintain_lets_a_database_sleep()
    {
        var builder = Host.CreateEmptyApplicationBuilder(null);
        builder.Services.AddDbContext<BookstoreContext>(
            options => options.UseNpgsql($"{Server.Name};Application Name={Name}"));
        AddRunner(builder.Services, options => (options.Polling, options.Maintain) = (false, true));
        await AddExpiredRecordAsync();

        using var host = builder.Build();
        await host.StartAsync();
        Assert.Equal(0L, await Ask("SELECT count(*) FROM pg_stat_activity WHERE application_name = $consumer"));
        Assert.True(await host.Services.GetRequiredKeyedService<InboxRunner>(Name).RunDueAsync(Patience));
        await UntilExpired();
        await host.StopAsync();
    }

    [Fact]
    public void Maintenance_without_a_database_is_refused()
    {
        using var provider = new ServiceCollection().AddLogging().AddIdemInboxMaintenance().BuildServiceProvider();
        Assert.Contains("needs an NpgsqlDataSource",
            Assert.Throws<InvalidOperationException>(provider.GetServices<IHostedService>).Message);
    }

    IServiceCollection Maintained() => new ServiceCollection().AddLogging(logging => logging.AddProvider(this))
        .AddIdemInboxMaintenance().AddIdemInbox(options => options.MaintenanceInterval = TimeSpan.FromSeconds(1));

    InboxRunnerBuilder AddRunner(IServiceCollection services, Action<InboxRunnerOptions>? configure = null) =>
        services.AddIdemInboxRunner<BookstoreContext>(
            Name, (_, _, _) => Task.CompletedTask, (_, options) => configure?.Invoke(options));

    InboxRunner NewRunner(IServiceProvider provider, object? key) =>
        new(Server.Source, Name, Reserves, this, new() { Polling = false });

    async Task AddExpiredRecordAsync()
    {
        await Ask("SELECT idem_claim('old', $consumer); SELECT idem_complete()");
        await Ask("SELECT idem_age('30 days')");
    }

    Task UntilExpired() => Until("SELECT count(*) = 0 FROM idem_inbox WHERE consumer = $consumer");

    Task UntilLogged(string part) => Wait.UntilAsync(() => Task.FromResult(Lines(part).Length > 0));

    async Task MaintainAsync(IServiceCollection services, Func<Task> until)
    {
        await AddExpiredRecordAsync();
        await using var provider = services.BuildServiceProvider(validateScopes: true);
        var maintenance = provider.GetServices<IHostedService>().First();
        await maintenance.StartAsync(default);
        await until();
        await maintenance.StopAsync(default);
    }
}

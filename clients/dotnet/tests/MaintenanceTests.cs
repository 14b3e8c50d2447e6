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
    [InlineData("relay")]
    [InlineData("runner, and a source for another database")]
    public async Task Maintenance_needs_no_options(string registered)
    {
        var services = new ServiceCollection().AddLogging(logging => logging.AddProvider(this))
            .AddIdemInboxMaintenance().AddDbContext<BookstoreContext>(options => options.UseNpgsql(Server.Name));
        object _ = registered switch
        {
            "source" => services.AddSingleton(provider => NpgsqlDataSource.Create(Server.Name)),
            "runner" => AddRunner(services),
            "relay" => services.AddIdemInboxRelay<BookstoreContext>(Name),
            _ => AddRunner(services.AddSingleton(provider => NpgsqlDataSource.Create(other.Name))),
        };
        await Ask("SELECT idem_claim('old', $consumer)");
        await Ask("SELECT idem_age('30 days')");

        await using var provider = services.BuildServiceProvider(validateScopes: true);
        var maintenance = provider.GetServices<IHostedService>().First();
        await maintenance.StartAsync(default);
        await Until("SELECT count(*) = 0 FROM idem_inbox WHERE consumer = $consumer");
        await maintenance.StopAsync(default);
        Assert.Empty(Lines("idem_maintain"));
    }

    [Fact]
    public void Maintenance_without_a_database_is_refused()
    {
        using var provider = new ServiceCollection().AddLogging().AddIdemInboxMaintenance().BuildServiceProvider();
        Assert.Contains("needs an NpgsqlDataSource",
            Assert.Throws<InvalidOperationException>(provider.GetServices<IHostedService>).Message);
    }

    InboxRunnerBuilder AddRunner(IServiceCollection services) =>
        services.AddIdemInboxRunner<BookstoreContext>(Name, (_, _, _) => Task.CompletedTask);
}

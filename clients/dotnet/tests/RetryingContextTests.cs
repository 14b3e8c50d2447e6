// EnableRetryOnFailure() must not hide an outage from a runner.
using System.Data.Common;
using Bookstore;
using IdemInbox;
using Microsoft.EntityFrameworkCore;
using Microsoft.EntityFrameworkCore.Diagnostics;
using Microsoft.Extensions.DependencyInjection;
using Npgsql;

namespace Packages;

public class RetryingContextTests(ExtensionEdition edition) : RunnerBase(edition)
{
    [Fact]
    public async Task An_outage_refuses_webhooks_and_shows_in_the_status()
    {
        var outage = new Outage();
        var services = new ServiceCollection().AddLogging().AddDbContext<BookstoreContext>(options =>
            options.UseNpgsql(Server.Name, npgsql => npgsql.EnableRetryOnFailure(1)).AddInterceptors(outage));
        services.AddIdemInboxRunner<BookstoreContext>(Name, (_, _, _) => Task.CompletedTask);
        await using var provider = services.BuildServiceProvider();
        var runner = provider.GetRequiredKeyedService<InboxRunner>(Name);
        await runner.StartAsync();

        outage.IsOn = true;
        // After retries of its own, EF Core would throw RetryLimitExceededException.
        await Assert.ThrowsAsync<NpgsqlException>(() => runner.ReceiveAsync(Order(1)));
        await Wait.UntilAsync(async () => runner.Status.State == RunnerState.WaitingForDatabase);
        outage.IsOn = false;
        await Wait.UntilAsync(async () => runner.Status.State == RunnerState.Ready);
    }

    sealed class Outage : DbConnectionInterceptor
    {
        public bool IsOn { get; set; }

        public override ValueTask<InterceptionResult> ConnectionOpeningAsync(
            DbConnection connection, ConnectionEventData eventData, InterceptionResult result,
            CancellationToken cancellationToken = default) =>
            IsOn ? throw new NpgsqlException("Failed to connect.", new IOException()) : new(result);
    }
}

// Handlers that use a DbContext although their runner was registered without one.
using Bookstore;
using IdemInbox;
using Microsoft.EntityFrameworkCore;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Logging;

namespace Packages;

public class RunnerContextTests(ExtensionEdition edition) : RunnerBase(edition)
{
    [Theory]
    [InlineData("adds")]
    [InlineData("changes")]
    [InlineData("adds, writes")]
    public async Task Changes_that_nobody_saves_fail_the_try(string steps)
    {
        await HandleAsync(steps);
        Assert.Equal(("", "retrying"), (await Orders(), await States()));
        Assert.Contains("AddIdemInboxRunner<BookstoreContext, THandler>", (string?)await Errors());
    }

    [Theory]
    [InlineData("reads, writes", "2", 0)]
    [InlineData("adds, saves", "1", 0)]
    [InlineData("adds, saves, changes", "1", 0)]
    [InlineData("adds, saves, disposes", "1", 0)]
    [InlineData("catches a failed save", "", 0)]
    [InlineData("changes, writes", "2", 1)]
    public async Task A_handler_that_does_its_own_saving_keeps_running(
        string steps, string orders, int warnings)
    {
        await HandleAsync(steps);
        Assert.Equal((orders, "", warnings), (await Orders(), await States(), Logged.Count));
    }

    [Fact]
    public async Task An_option_allows_unsaved_changes()
    {
        await HandleAsync("adds, writes", allowUnsaved: true);
        Assert.Equal(("2", "", 0), (await Orders(), await States(), Logged.Count));
    }

    async Task HandleAsync(string steps, bool allowUnsaved = false)
    {
        var services = new ServiceCollection().AddLogging(logging => logging.AddProvider(this));
        services.AddIdemInboxRunner<Handler>(
            Name, (_, options) => options.AllowUnsavedChanges = allowUnsaved);
        await using var provider = Server.AddTo(services).AddSingleton(Name)
            .AddScoped<DbContext>(_ => throw new InvalidOperationException("needs a web request"))
            .BuildServiceProvider();
        await provider.GetRequiredKeyedService<InboxRunner>(Name).HandleAsync(Message(steps));
    }

    sealed class Handler(BookstoreContext context, string consumer) : IInboxHandler
    {
        public async Task HandleAsync(InboxWork work, CancellationToken cancellation)
        {
            var row = new Reservation { Consumer = consumer, OrderId = 1, Title = "Dune" };
            foreach (var step in work.Message.Id.Split(", "))
                switch (step)
                {
                    case "reads":
                        context.Attach(row);
                        break;
                    case "adds":
                        context.Add(row);
                        break;
                    case "changes":
                        context.Attach(row).Entity.Copies++;
                        break;
                    case "saves":
                        await context.SaveChangesAsync(cancellation);
                        break;
                    case "disposes":
                        await context.DisposeAsync();
                        break;
                    case "catches a failed save":
                        context.Add(row).Entity.Title = "unknown";
                        Assert.ThrowsAny<Exception>(() => context.SaveChanges());
                        break;
                    case "writes":
                        await Dapper.SqlMapper.ExecuteAsync(work.Connection, Edition.Insert(consumer, 2));
                        break;
                }
        }
    }
}

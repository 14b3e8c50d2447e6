// A task that outlives a failed try must not write through what the pools lend to the next message.
using Bookstore;
using IdemInbox;
using MassTransit;
using MassTransit.Testing;
using Microsoft.EntityFrameworkCore;
using Microsoft.Extensions.DependencyInjection;
using Npgsql;

namespace Packages;

public class LateWriteTests(PortableEdition edition) : RunnerBase(edition)
{
    public record Work(int Order);

    public class Worker(BookstoreContext database, Func<BookstoreContext, int, Task> handle) : IConsumer<Work>
    {
        public Task Consume(ConsumeContext<Work> context) => handle(database, context.Message.Order);
    }

    Func<Task>? lateWrite;

    [Theory]
    [InlineData("runner", false)]
    [InlineData("runner", true)]
    [InlineData("consumer", false)]
    [InlineData("MassTransit", false)]
    public async Task A_pooled_context_is_not_lent_again_after_a_failed_try(string entry, bool isFromFactory)
    {
        var services = new ServiceCollection().AddLogging().AddIdemInbox(options => options.Schema = Edition.Schema);
        if (isFromFactory)
            services.AddPooledDbContextFactory<BookstoreContext>(options => options.UseNpgsql(Server.Name))
                .AddScoped(scope => scope.GetRequiredService<IDbContextFactory<BookstoreContext>>().CreateDbContext());
        else
            services.AddDbContextPool<BookstoreContext>(options => options.UseNpgsql(Server.Name));
        Task Handle(BookstoreContext context, InboxWork work, CancellationToken _) => WorkAsync(context, work.Message.Id[0] - '0');
        if (entry == "runner")
            services.AddIdemInboxRunner<BookstoreContext>(Name, Handle, (_, options) => options.Polling = false);
        else if (entry == "consumer")
            services.AddIdemInboxConsumer<BookstoreContext>(Name, Handle, (_, options) => options.Attempts = 1);
        else
            services.AddSingleton<Func<BookstoreContext, int, Task>>(WorkAsync).AddMassTransitTestHarness(TextWriter.Null, bus =>
            {
                bus.AddConsumer<Worker>();
                bus.UsingInMemory((context, memory) => memory.ReceiveEndpoint(Name, endpoint =>
                {
                    endpoint.ConcurrentMessageLimit = 1;
                    endpoint.UseIdemInbox<BookstoreContext>(context);
                    endpoint.ConfigureConsumers(context);
                }));
            });
        await using var provider = services.BuildServiceProvider();
        await (provider.GetService<ITestHarness>()?.Start() ?? Task.CompletedTask);
        for (var order = 1; order <= 2; order++)
            await (provider.GetKeyedService<InboxRunner>(Name)?.HandleAsync(Order(order))
                ?? provider.GetKeyedService<InboxConsumer>(Name)?.HandleAsync(Order(order))
                ?? provider.GetRequiredService<IBus>().Publish(new Work(order)));
        await Wait.UntilAsync(async () => await Orders() != "");
        Assert.Equal("2", await Orders());
    }

    [Fact]
    public async Task A_failed_trys_transaction_does_not_lead_to_the_next_one()
    {
        var consumer = Consumer((work, _) =>
        {
            var transaction = work.Transaction;
            return WorkAsync(work.Connection, () => transaction.Connection!, work.Message.Id[0] - '0');
        }, options => options.Attempts = 1, NpgsqlDataSource.Create($"{Server.Name};Maximum Pool Size=1"));
        for (var order = 1; order <= 2; order++)
            await consumer.HandleAsync(Order(order));
        Assert.Equal("2", await Orders());
    }

    Task WorkAsync(BookstoreContext context, int order)
    {
        var connection = (NpgsqlConnection)context.Database.GetDbConnection();
        return WorkAsync(connection, () => connection, order);
    }

    // The first message fails, and its write happens during the second one's transaction.
    async Task WorkAsync(NpgsqlConnection connection, Func<NpgsqlConnection> late, int order)
    {
        if (order == 1)
        {
            lateWrite = () => Reserve(late(), 1);
            throw new FormatException();
        }
        await Record.ExceptionAsync(lateWrite!);
        await Reserve(connection, order);
    }
}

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
    [InlineData("ProcessAsync", false)]
    [InlineData("ProcessAsync", true)]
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
        else if (entry == "MassTransit")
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
                ?? provider.GetService<IBus>()?.Publish(new Work(order))
                ?? Record.ExceptionAsync(() => ProcessAsync(provider, order)).AsTask());
        await Wait.UntilAsync(async () => await Orders() != "");
        Assert.Equal("2", await Orders());
    }

    [Fact]
    public async Task The_pool_reuses_contexts_again_once_the_failed_ones_are_gone()
    {
        await using var provider = new ServiceCollection().AddIdemInbox(options => options.Schema = Edition.Schema)
            .AddDbContextPool<BookstoreContext>(options => options.UseNpgsql(Server.Name)).BuildServiceProvider();
        BookstoreContext Borrow()
        {
            using var scope = provider.CreateScope();
            return scope.ServiceProvider.GetRequiredService<BookstoreContext>();
        }

        IServiceScope[] scopes = [provider.CreateScope(), provider.CreateScope()];
        var failed = Array.ConvertAll(scopes, scope => scope.ServiceProvider.GetRequiredService<BookstoreContext>());
        foreach (var context in failed)
        {
            await Assert.ThrowsAsync<FormatException>(() => context.ProcessAsync(new(1, Name), () => throw new FormatException()));
            Assert.True(await context.Database.CanConnectAsync());      // its owner may go on using it
        }
        foreach (var scope in scopes)
        {
            scope.Dispose();
            Assert.DoesNotContain(Borrow(), failed);
        }
        Assert.Same(Borrow(), Borrow());
    }

    [Theory]
    [InlineData("adds", false)]
    [InlineData("adds", true)]
    [InlineData("saves", false)]
    [InlineData("inserts", false)]
    public async Task A_kept_context_serves_its_owner_but_no_task_of_a_failed_try(string step, bool isDuringNextMessage)
    {
        await using var context = new BookstoreContext(new DbContextOptionsBuilder().UseNpgsql(Server.Name).Options);
        Claim Message(int order) => new(order, Name) { Schema = Edition.Schema };
        void Add(int order) => context.Add(new Reservation { Consumer = Name, OrderId = order, Title = "Dune" });
        var (gate, late) = (new TaskCompletionSource(), Task.CompletedTask);
        async Task WriteLateAsync()
        {
            if (step == "saves")
                Add(1);
            await gate.Task;
            if (step == "adds")
                Add(1);
            await (step == "inserts" ? context.Database.ExecuteSqlRawAsync(Edition.Insert(Name, 1)) : context.SaveChangesAsync());
        }
        async Task LetItWriteAsync()
        {
            gate.SetResult();
            Assert.Contains("work that has failed", (await Assert.ThrowsAsync<InvalidOperationException>(() => late)).Message);
        }

        await Assert.ThrowsAsync<FormatException>(() => context.ProcessAsync(Message(1), () =>
        {
            late = WriteLateAsync();
            throw new FormatException();
        }));
        if (!isDuringNextMessage)
            await LetItWriteAsync();
        context.ChangeTracker.Clear();
        await context.ProcessAsync(Message(2), () =>
        {
            Add(2);
            return isDuringNextMessage ? LetItWriteAsync() : Task.CompletedTask;
        });
        Add(3);
        await context.SaveChangesAsync();
        Assert.Equal("2 3", await Orders());
    }

    // Npgsql keeps a spare object for a session's transactions, which the second failure would bring back.
    [Theory]
    [InlineData(false)]
    [InlineData(true)]
    public async Task A_failed_trys_transaction_leads_to_no_later_one_of_a_context(bool rollsBack)
    {
        await using var source = NpgsqlDataSource.Create($"{Server.Name};Maximum Pool Size=1");
        await using var provider = new ServiceCollection().AddLogging().AddIdemInbox(options => options.Schema = Edition.Schema)
            .AddDbContext<BookstoreContext>(options => options.UseNpgsql(source))
            .AddIdemInboxConsumer<BookstoreContext>(Name, async (context, work, cancellation) =>
            {
                var (transaction, order) = (work.Transaction, work.Message.Id[0] - '0');
                if (order <= 2 && rollsBack)
                    await context.Database.RollbackTransactionAsync(cancellation);
                Assert.NotEqual(2, order);
                await WorkAsync(work.Connection, () => transaction.Connection!, order);
            }, (_, options) => options.Attempts = 1).BuildServiceProvider();
        for (var order = 1; order <= 4; order++)
            await provider.GetRequiredKeyedService<InboxConsumer>(Name).HandleAsync(Order(order));
        Assert.Equal("3 4", await Orders());
    }

    [Fact]
    public async Task A_failed_try_that_had_its_transaction_rolls_back_on_a_connection_that_stays_open()
    {
        await using var connection = await Server.Source.OpenConnectionAsync();
        await using var provider = new ServiceCollection().AddLogging().AddIdemInbox(options => options.Schema = Edition.Schema)
            .AddDbContext<BookstoreContext>(options => options.UseNpgsql(connection))
            .AddIdemInboxConsumer<BookstoreContext>(Name, async (_, work, _) =>
            {
                var order = work.Message.Id[0] - '0';
                await Reserve(work.Transaction.Connection!, order);
                Assert.NotEqual(1, order);
            }, (_, options) => options.Attempts = 1).BuildServiceProvider();
        for (var order = 1; order <= 2; order++)
            await provider.GetRequiredKeyedService<InboxConsumer>(Name).HandleAsync(Order(order));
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

    async Task ProcessAsync(ServiceProvider provider, int order)
    {
        await using var scope = provider.CreateAsyncScope();
        var context = scope.ServiceProvider.GetRequiredService<BookstoreContext>();
        await context.ProcessAsync(new(order, Name) { Schema = Edition.Schema }, () => WorkAsync(context, order));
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

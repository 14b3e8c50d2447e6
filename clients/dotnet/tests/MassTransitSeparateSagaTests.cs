// A MassTransit saga whose repository cannot commit with the claim.
using Bookstore;
using IdemInbox;
using MassTransit;
using MassTransit.EntityFrameworkCoreIntegration;
using MassTransit.Saga;
using MassTransit.Testing;
using Microsoft.EntityFrameworkCore;
using Microsoft.Extensions.DependencyInjection;

namespace MassTransit.EntityFrameworkCoreIntegration
{
    // The tests do not have MassTransit's package for EF Core. This is what the inbox uses of it.
    public interface ISagaDbContextFactory<TSaga>
    {
        DbContext Create();
    }
}

namespace Packages
{
    public class MassTransitSeparateSagaTests(PortableEdition edition) : EditionTests(edition)
    {
        public record Depart(Guid CorrelationId, string Consumer) : CorrelatedBy<Guid>;

        public class Journey : ISaga, InitiatedBy<Depart>
        {
            public Guid CorrelationId { get; set; }

            public async Task Consume(ConsumeContext<Depart> context) =>
                await context.GetPayload<IServiceProvider>().GetRequiredService<BookstoreContext>()
                    .AddAsync(new Reservation { Consumer = context.Message.Consumer, OrderId = 1, Title = "Dune" });
        }

        // Like the repository for EF Core, it is in the assembly of ISagaDbContextFactory.
        sealed class Repository(IndexedSagaDictionary<Journey> sagas, ISagaConsumeContextFactory<IndexedSagaDictionary<Journey>, Journey> factory)
            : InMemorySagaRepositoryContextFactory<Journey>(sagas, factory);

        sealed class Contexts(Func<DbContext> create) : ISagaDbContextFactory<Journey>
        {
            public DbContext Create() => create();
        }

        bool hasTenant = true;

        ServiceProvider Build(string storage, bool isAllowed = false)
        {
            var services = Server.AddTo(new ServiceCollection())
                .AddIdemInbox(options => (options.ConsumerPrefix, options.AllowSeparateSagaStorage) = (Name, isAllowed))
                .AddMassTransitTestHarness(bus =>
                {
                    bus.SetTestTimeouts(TimeSpan.FromMinutes(3), TimeSpan.FromMinutes(3));
                    if (storage != "no container")
                        bus.AddSaga<Journey>().InMemoryRepository();
                    bus.UsingInMemory((context, memory) =>
                    {
                        memory.UseIdemInbox<BookstoreContext>(context, storage == "excluded" ? types => types.Exclude<Depart>() : null);
                        if (storage == "no container")
                            memory.ReceiveEndpoint("journey", endpoint => endpoint.Saga(new InMemorySagaRepository<Journey>()));
                        memory.ConfigureEndpoints(context);
                    });
                });
            if (storage is "the context" or "another context")
                services.AddScoped<ISagaRepositoryContextFactory<Journey>, Repository>()
                    .AddScoped<ISagaDbContextFactory<Journey>>(scope => new Contexts(() => !hasTenant ? throw new FormatException("no tenant")
                        : storage == "the context" ? scope.GetRequiredService<BookstoreContext>() : Server.Migrations()));
            return services.BuildServiceProvider();
        }

        // Returns the error of the saga's try, if any.
        async Task<Exception?> DeliverAsync(ITestHarness harness)
        {
            hasTenant = true;
            await harness.Bus.Publish(new Depart(Guid.NewGuid(), Name));
            await Wait.UntilAsync(async () => await Orders() == "1" || Faults(harness).Any());
            return Faults(harness).FirstOrDefault();
        }

        static IEnumerable<Exception> Faults(ITestHarness harness) => harness.Consumed.Select<Depart>(new CancellationToken(true))
            .Select(message => message.Exception).OfType<Exception>();

        [Theory]
        [InlineData("memory")]
        [InlineData("no container")]
        [InlineData("another context")]
        public async Task The_start_fails_unless_the_option_allows_the_storage(string storage)
        {
            await using (var refused = Build(storage))
                Assert.Contains("The saga Journey cannot commit", $"{await Record.ExceptionAsync(refused.StartTestHarness)}");
            await using var services = Build(storage, isAllowed: true);
            Assert.Null(await DeliverAsync(await services.StartTestHarness()));
        }

        [Theory]
        [InlineData(true)]
        [InlineData(false)]
        public async Task A_saga_in_the_context_needs_no_option(bool startHasTenant)
        {
            hasTenant = startHasTenant;
            await using var services = Build("the context");
            Assert.Null(await DeliverAsync(await services.StartTestHarness()));
        }

        [Fact]
        public async Task The_try_fails_if_the_start_cannot_create_a_context()
        {
            hasTenant = false;
            await using var services = Build("another context");
            Assert.StartsWith("The saga Journey cannot commit", (await DeliverAsync(await services.StartTestHarness()))?.Message);
            Assert.Equal("", await Orders());
        }

        [Fact]
        public async Task A_saga_whose_messages_are_excluded_needs_no_option()
        {
            await using var services = Build("excluded");
            var harness = await services.StartTestHarness();
            var message = new Depart(Guid.NewGuid(), Name);
            await harness.Bus.Publish(message);
            Assert.NotNull(await harness.GetSagaHarness<Journey>().Exists(message.CorrelationId));
        }
    }
}

// Every shape of a Wolverine saga: how it gets its step, where it is kept, and whose transaction it is.
// Wolverine generates different code for each, so a change for one shape can break another.
using System.Collections.Concurrent;
using IdemInbox;
using Microsoft.EntityFrameworkCore;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Hosting;
using Npgsql;
using Wolverine;
using Wolverine.EntityFrameworkCore;
using Wolverine.ErrorHandling;
using Wolverine.Persistence;
using Wolverine.Postgresql;
using Wolverine.RDBMS;
using Wolverine.Tracking;

namespace Packages;

public sealed class SagasWithoutEfTransactions() : WolverineSagaShapeTests.Service(null);

public sealed class SagasInEagerMode() : WolverineSagaShapeTests.Service(TransactionMiddlewareMode.Eager);

public sealed class SagasInLightweightMode() : WolverineSagaShapeTests.Service(TransactionMiddlewareMode.Lightweight);

public class WolverineSagaShapesWithoutEfTransactions(SagasWithoutEfTransactions service)
    : WolverineSagaShapeTests(service), IClassFixture<SagasWithoutEfTransactions>
{
    [Fact]
    public async Task A_saga_that_no_method_returns_may_have_a_key_to_it()
    {
        await PrepareAsync((_, line) => line.Tab = Id);
        await DeliverAsync(new StartOrContinueTab(Id));
        Assert.Equal(OneStep, await EffectsAsync());
    }
}

public class WolverineSagaShapesInEagerMode(SagasInEagerMode service)
    : WolverineSagaShapeTests(service), IClassFixture<SagasInEagerMode>;

public class WolverineSagaShapesInLightweightMode(SagasInLightweightMode service)
    : WolverineSagaShapeTests(service), IClassFixture<SagasInLightweightMode>;

public abstract class WolverineSagaShapeTests(WolverineSagaShapeTests.Service service)
{
    public enum Shape { Started, Returned, Continued }

    public enum Storage { Context, Wolverine }

    // What fails, fails in the first try only. With a key, the step's line references the saga's row.
    public enum Trouble { None, HandlerFails, ConstraintFails, SagaCommitFails, KeyToSaga, KeyToSagaAndConstraintFails, KeyToSagaFails }

    // These go through a queue. Their Id is the saga's.
    public abstract record Command(Guid Id);

    public record StartTrip(Guid Id) : Command(Id);

    public record ReturnTrip(Guid Id) : Command(Id);

    public record ContinueTrip(Guid Id) : Command(Id);

    public record StartTab(Guid Id) : Command(Id);

    public record ReturnTab(Guid Id) : Command(Id);

    public record ContinueTab(Guid Id) : Command(Id);

    public record StartOrContinueTab(Guid Id) : Command(Id);

    public record Stepped(Guid Id);

    // Title, Trip and Tab have deferred foreign keys.
    public class Line
    {
        public Guid Id { get; set; }
        public Guid Saga { get; set; }
        public string Title { get; set; } = "Dune";
        public Guid? Trip { get; set; }
        public Guid? Tab { get; set; }
    }

    public class Shop(DbContextOptions<Shop> options, Service service) : DbContext(options)
    {
        public Stepped Step(Guid saga)
        {
            service.Work(this, Add(new Line { Saga = saga }).Entity);
            return new(saga);
        }

        protected override void OnModelCreating(ModelBuilder modelBuilder)
        {
            modelBuilder.Entity<Line>().ToTable("line");
            modelBuilder.Entity<Trip>().ToTable("trip").Ignore(trip => trip.Version);
        }
    }

    // A saga in the context.
    public class Trip : Saga
    {
        public Guid Id { get; set; }
        public int Steps { get; set; } = 1;

        public static (Trip, Stepped) Start(StartTrip start, Shop shop) => (new() { Id = start.Id }, shop.Step(start.Id));

        public Stepped Handle(ContinueTrip _, Shop shop)
        {
            Steps++;
            return shop.Step(Id);
        }
    }

    // A saga in Wolverine's own storage.
    public class Tab : Saga
    {
        public Guid Id { get; set; }
        public int Steps { get; set; } = 1;

        public static (Tab, Stepped) Start(StartTab start, Shop shop) => (new() { Id = start.Id }, shop.Step(start.Id));

        public Stepped StartOrHandle(StartOrContinueTab command, Shop shop) => shop.Step(Id = command.Id);

        public Stepped Handle(ContinueTab _, Shop shop)
        {
            Steps++;
            return shop.Step(Id);
        }
    }

    public static class Handlers
    {
        public static (Trip, Stepped) Handle(ReturnTrip command, Shop shop) => (new() { Id = command.Id }, shop.Step(command.Id));

        public static (Tab, Stepped) Handle(ReturnTab command, Shop shop) => (new() { Id = command.Id }, shop.Step(command.Id));

        public static void Handle(Stepped stepped, Service service) => service.Events.Add(stepped.Id);
    }

    // A database and a host for each kind of transaction, because it takes seconds to compile the handlers.
    public abstract class Service(TransactionMiddlewareMode? mode) : Edition(InboxEdition.Portable), IAsyncLifetime
    {
        // The context's data source, which cannot read or write arrays.
        NpgsqlDataSource slimSource = null!;

        public IHost Host { get; private set; } = null!;

        public bool HasEfTransactions => mode != null;

        // What the current test does in each try.
        public Action<Shop, Line> Work { get; set; } = null!;

        public ConcurrentBag<Guid> Events { get; } = [];

        public override async ValueTask InitializeAsync()
        {
            await base.InitializeAsync();
            slimSource = new NpgsqlSlimDataSourceBuilder(Name).Build();
            var builder = Microsoft.Extensions.Hosting.Host.CreateEmptyApplicationBuilder(null);
            builder.Services.AddSingleton(this)
                .AddIdemInbox(options => (options.Schema, options.ConsumerNames[new("postgresql://sagas")]) = (Schema, "/"));
            builder.UseWolverine(Configure);
            Host = builder.Build();
            await Host.StartAsync();
            await AskAsync($"""
                SELECT {Quoted}.idem_register('/');
                CREATE TABLE trip ("Id" uuid PRIMARY KEY, "Steps" int);
                CREATE TABLE line (
                    "Id" uuid, "Saga" uuid, "Title" text REFERENCES book INITIALLY DEFERRED,
                    "Trip" uuid REFERENCES trip INITIALLY DEFERRED, "Tab" uuid REFERENCES wolverine.tabs INITIALLY DEFERRED);

                -- The transactions that have stored an event.
                CREATE TABLE sender (xact xid);
                CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS
                    $$BEGIN INSERT INTO sender VALUES (pg_current_xact_id()::xid); RETURN NULL; END$$;
                CREATE TRIGGER noted AFTER INSERT ON wolverine.wolverine_incoming_envelopes
                    FOR EACH ROW WHEN (NEW.message_type LIKE '%Stepped') EXECUTE FUNCTION note();

                -- A saga's next COMMIT fails once this sequence is restarted.
                CREATE SEQUENCE commits;
                CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN ASSERT nextval('commits') > 1; RETURN NULL; END$$;
                CREATE CONSTRAINT TRIGGER refused AFTER INSERT OR UPDATE ON trip INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION refuse();
                CREATE CONSTRAINT TRIGGER refused AFTER INSERT OR UPDATE ON wolverine.tabs INITIALLY DEFERRED
                    FOR EACH ROW EXECUTE FUNCTION refuse();
                """);
        }

        async ValueTask IAsyncDisposable.DisposeAsync()
        {
            await Host.StopAsync();
            Host.Dispose();
            await slimSource.DisposeAsync();
            await DisposeAsync();
            GC.SuppressFinalize(this);
        }

        void Configure(WolverineOptions options)
        {
            options.Discovery.DisableConventionalDiscovery().IncludeType<Trip>().IncludeType<Tab>().IncludeType(typeof(Handlers));
            options.AddSagaType<Tab>("tabs");
            options.Durability.Mode = DurabilityMode.Solo;
            options.UsePostgresqlPersistenceAndTransport(Name, "wolverine").AutoProvision();
            options.ListenToPostgresqlQueue("sagas").BufferedInMemory().PollingInterval(TimeSpan.FromMilliseconds(20));
            options.Publish(rule => rule.MessagesImplementing<Command>().ToPostgresqlQueue("sagas")
                .CustomizeOutgoing(envelope => envelope.Id = ((Command)envelope.Message!).Id));
            options.Policies.UseDurableLocalQueues();
            options.Services.AddDbContextWithWolverineIntegration<Shop>(shop => shop.UseNpgsql(slimSource));
            if (mode != null)
            {
                options.UseEntityFrameworkCoreTransactions(mode.Value);
                options.Policies.AutoApplyTransactions();
            }
            options.UseIdemInbox<Shop>();
            options.OnAnyException().RetryOnce();
        }
    }

    protected const string OneStep = "steps: 1, lines: 1, errors: none, events: 1";

    public static MatrixTheoryData<Shape, Storage, Trouble> Table =>
        new(Enum.GetValues<Shape>(), Enum.GetValues<Storage>(), Enum.GetValues<Trouble>());

    protected Guid Id { get; } = Guid.NewGuid();

    protected async Task PrepareAsync(Action<Shop, Line> work, bool sagaCommitFails = false)
    {
        service.Work = work;
        await service.AskAsync($"ALTER SEQUENCE commits RESTART {(sagaCommitFails ? 1 : 2)}");
    }

    // Returns when the message and its events have had their last try.
    protected Task DeliverAsync(Command command) => service.Host.TrackActivity().IncludeExternalTransports()
        .DoNotAssertOnExceptionsDetected().Timeout(TimeSpan.FromMinutes(3)).SendMessageAndWaitAsync(command);

    protected async Task<string> EffectsAsync() => $"{await service.AskAsync($"""
        SELECT format('steps: %s, lines: %s, errors: %s',
            coalesce((SELECT "Steps" FROM trip WHERE "Id" = '{Id}'),
                (SELECT (body ->> 'Steps')::int FROM wolverine.tabs WHERE id = '{Id}'), 0),
            (SELECT count(*) FROM line WHERE "Saga" = '{Id}'),
            (SELECT coalesce(max(exception_message), 'none') FROM wolverine.wolverine_dead_letters WHERE id = '{Id}'))
        """)}, events: {service.Events.Count(saga => saga == Id)}";

    Command CommandFor(Shape shape, Storage storage) => (shape, storage) switch
    {
        (Shape.Started, Storage.Context) => new StartTrip(Id),
        (Shape.Returned, Storage.Context) => new ReturnTrip(Id),
        (_, Storage.Context) => new ContinueTrip(Id),
        (Shape.Started, _) => new StartTab(Id),
        (Shape.Returned, _) => new ReturnTab(Id),
        _ => new ContinueTab(Id),
    };

    void Cause(Trouble trouble, Storage storage, Line line, bool isFirstTry)
    {
        if (isFirstTry && trouble == Trouble.HandlerFails)
            throw new FormatException();
        if (isFirstTry && trouble is Trouble.ConstraintFails or Trouble.KeyToSagaAndConstraintFails)
            line.Title = "no such book";
        if (trouble < Trouble.KeyToSaga)
            return;
        var key = isFirstTry && trouble == Trouble.KeyToSagaFails ? Guid.NewGuid() : Id;
        if (storage == Storage.Context)
            line.Trip = key;
        else
            line.Tab = key;
    }

    [Theory, MemberData(nameof(Table))]
    public async Task A_message_takes_one_step(Shape shape, Storage storage, Trouble trouble)
    {
        if (shape == Shape.Continued)
            await service.AskAsync("ALTER SEQUENCE commits RESTART 2; " + (storage == Storage.Context
                ? $"INSERT INTO trip VALUES ('{Id}', 0)"
                : $"INSERT INTO wolverine.tabs (id, body) VALUES ('{Id}', json_build_object('Id', '{Id}', 'Steps', 0))"));
        var tries = 0;
        await PrepareAsync((_, line) => Cause(trouble, storage, line, ++tries == 1), trouble == Trouble.SagaCommitFails);

        await DeliverAsync(CommandFor(shape, storage));
        Assert.Equal(OneStep, await EffectsAsync());

        await DeliverAsync(CommandFor(shape, storage));     // a copy
        Assert.Equal(OneStep, await EffectsAsync());
        Assert.Equal(trouble is Trouble.None or Trouble.KeyToSaga ? 1 : 2, tries);
    }

    [Fact]
    public async Task The_messages_of_a_handler_that_returns_a_saga_are_stored_with_that_saga()
    {
        await PrepareAsync((_, _) => { });
        await DeliverAsync(new ReturnTab(Id));
        Assert.Equal(OneStep, await EffectsAsync());
        Assert.Equal(true, await service.AskAsync($"SELECT xmin IN (SELECT xact FROM sender) FROM wolverine.tabs WHERE id = '{Id}'"));
    }
}

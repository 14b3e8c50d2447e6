// Each kind of receiver in the table of docs/packages/masstransit.md, with and without the guards.
// The transport delivers every message twice.
using System.Collections.Concurrent;
using System.Data;
using Bookstore;
using IdemInbox;
using MassTransit;
using MassTransit.Contracts.JobService;
using MassTransit.Courier.Contracts;
using MassTransit.Mediator;
using MassTransit.Serialization;
using Microsoft.EntityFrameworkCore;
using Microsoft.Extensions.DependencyInjection;

namespace Packages;

public class MassTransitReceiversOnExtension(ExtensionEdition edition) : MassTransitReceiverTests(edition);

public sealed class MassTransitPortable : GuardedPortable;

public class MassTransitReceiversWithGuards(MassTransitPortable edition)
    : MassTransitReceiverTests(edition), IClassFixture<MassTransitPortable>;

public abstract class MassTransitReceiverTests(Edition edition) : EditionTests(edition), IAsyncDisposable
{
    // A future needs default constructors.
    public record Work(int Order, Guid CorrelationId = default) : CorrelatedBy<Guid>
    {
        public Work() : this(0)
        {
        }
    }

    public record Done(int Order)
    {
        public Done() : this(0)
        {
        }
    }

    public record Encode(string Plan = "");

    public record Resize;

    // Adds a row to the scope's context.
    public class Rows(BookstoreContext database, MassTransitReceiverTests test)
    {
        public BookstoreContext Database => database;

        public async Task AddAsync(int order) =>
            await database.AddAsync(new Reservation { Consumer = test.Name, OrderId = order, Title = "Dune" });

        public async Task SaveAsync(int order)
        {
            await AddAsync(order);
            await database.SaveChangesAsync();
        }
    }

    public class Encoder(Rows rows, MassTransitReceiverTests test) : IJobConsumer<Encode>
    {
        public async Task Run(JobContext<Encode> context)
        {
            // A job outlives the delivery that started it.
            await Wait.UntilAsync(async () => test.transport.HasEnded(context.MessageId));
            if (context.Job.Plan == "waits")
            {
                test.running.SetResult(context);
                await Task.Delay(Timeout.Infinite, context.CancellationToken);
            }
            await rows.SaveAsync(1);
            if (context.Job.Plan == "fails")
                throw new FormatException();
            await context.Publish(new Done(2));
        }
    }

    public class Converter(Rows rows) : IJobConsumer<Encode>, IJobConsumer<Resize>
    {
        public Task Run(JobContext<Encode> context) => rows.SaveAsync(1);

        public Task Run(JobContext<Resize> context) => rows.SaveAsync(2);
    }

    public class Order : SagaStateMachineInstance
    {
        public Guid CorrelationId { get; set; }
        public string? State { get; set; }
        public Guid? ReminderId { get; set; }
    }

    public record Placed(Guid CorrelationId) : CorrelatedBy<Guid>;

    public record Reminded(Guid CorrelationId) : CorrelatedBy<Guid>;

    public record Paid(Guid CorrelationId) : CorrelatedBy<Guid>;

    public class Checkout : MassTransitStateMachine<Order>
    {
        public Checkout()
        {
            InstanceState(order => order.State);
            Event(() => Paid, paid => paid.OnMissingInstance(missing =>
                missing.Redeliver(policy => policy.Interval(10_000, TimeSpan.FromMilliseconds(20)))));
            Request(() => Reservation, request => request.Timeout = TimeSpan.Zero);
            Schedule(() => Reminder, order => order.ReminderId, reminder => reminder.Delay = TimeSpan.FromMilliseconds(1));
            Initially(When(Placed).ThenAsync(context => AddAsync(context, 1))
                .Request(Reservation, context => new Work(2)).TransitionTo(Open));
            During(Open,
                When(Reservation!.Completed).ThenAsync(context => AddAsync(context, 3))
                    .Schedule(Reminder, context => new Reminded(context.Saga.CorrelationId)),
                When(Reminder!.Received).ThenAsync(context => AddAsync(context, 4)),
                When(Paid).ThenAsync(context => AddAsync(context, 5)));
        }

        public State Open { get; private set; } = null!;
        public Event<Placed> Placed { get; private set; } = null!;
        public Event<Paid> Paid { get; private set; } = null!;
        public Request<Order, Work, Done> Reservation { get; private set; }
        public Schedule<Order, Reminded> Reminder { get; private set; }

        static Task AddAsync(PipeContext context, int order) => RowsOf(context).AddAsync(order);
    }

    // It begins a transaction on the scope's context, as MassTransit's EF Core repository does.
    public class Shipment : ISaga, InitiatedBy<Work>
    {
        public Guid CorrelationId { get; set; }

        public async Task Consume(ConsumeContext<Work> context)
        {
            var rows = RowsOf(context);
            await using var transaction = await rows.Database.Database.BeginTransactionAsync(IsolationLevel.ReadCommitted);
            await rows.SaveAsync(context.Message.Order);
            await transaction.CommitAsync();
        }
    }

    // Its first try fails after it has added a row.
    public class Parcel : ISaga, InitiatedByOrOrchestrates<Work>
    {
        public Guid CorrelationId { get; set; }

        public async Task Consume(ConsumeContext<Work> context)
        {
            var number = context.GetRetryAttempt() + context.GetRedeliveryCount() + 1;
            await RowsOf(context).AddAsync(number);
            if (number == 1)
                throw new FormatException();
        }
    }

    public class Responder(Rows rows) : IConsumer<Work>
    {
        public async Task Consume(ConsumeContext<Work> context)
        {
            await rows.AddAsync(context.Message.Order);
            await context.RespondAsync(new Done(context.Message.Order));
        }
    }

    public class Promise(IFutureDefinition<Promise> definition) : RequestConsumerFuture<Work, Done>(definition);

    public class Packer(Rows rows) : IExecuteActivity<Work>
    {
        public async Task<ExecutionResult> Execute(ExecuteContext<Work> context)
        {
            await rows.AddAsync(context.Arguments.Order);
            return context.Completed();
        }
    }

    public class Batcher(IdemInboxClient inbox, MassTransitReceiverTests test) : IConsumer<Batch<Work>>
    {
        public Task Consume(ConsumeContext<Batch<Work>> context) => inbox.ProcessBatchAsync(
            [.. context.Message.Select(item => new Claim(item.MessageId!.Value, $"{test.Name}.batcher"))],
            (connection, index) => test.Reserve(connection, context.Message[index].Message.Order));
    }

    public class Saver(Rows rows) : IConsumer<Work>
    {
        public Task Consume(ConsumeContext<Work> context) => rows.SaveAsync(context.Message.Order);
    }

    sealed class Watcher(Func<Task> work) : IObserver<ConsumeContext<Work>>
    {
        public void OnNext(ConsumeContext<Work> value) => value.AddConsumeTask(work());

        public void OnCompleted()
        {
        }

        public void OnError(Exception error)
        {
        }
    }

    // Delivers each message again once it has ended, except on the temporary queues of the bus and of the job service.
    sealed class Repeater(IBus bus) : IReceiveObserver
    {
        readonly ConcurrentDictionary<(Uri, string), int> deliveries = [];
        readonly ConcurrentDictionary<Guid, bool> ended = [];

        public ConcurrentQueue<Exception> Errors { get; } = [];

        public ConcurrentQueue<Type> Duplicates { get; } = [];

        // The count goes below zero if both copies of a failed message are redelivered, because those have the same body.
        public bool IsIdle => deliveries.Values.All(left => left <= 0);

        public bool HasEnded(Guid? id) => ended.ContainsKey(id!.Value);

        public async Task PreReceive(ReceiveContext context)
        {
            if (context.InputAddress != bus.Address && !context.InputAddress.Segments[^1].Contains("instance"))
                deliveries.TryAdd(KeyOf(context), 2);
        }

        public async Task PostReceive(ReceiveContext context)
        {
            if (context.GetMessageId() is { } id)
                ended[id] = true;
            var key = KeyOf(context);
            if (!deliveries.TryGetValue(key, out var left) || (deliveries[key] = left - 1) <= 0)
                return;
            var body = new CopyBodySerializer(context.ContentType, new StringMessageBody(context.Body.GetString()));
            await (await bus.GetSendEndpoint(context.InputAddress)).Send(new SerializedMessageBody(), copy => copy.Serializer = body);
        }

        public async Task ReceiveFault(ReceiveContext context, Exception exception) => Errors.Enqueue(exception);

        public async Task PostConsume<T>(ConsumeContext<T> context, TimeSpan duration, string consumerType) where T : class
        {
            if (consumerType == nameof(IdemInbox))
                Duplicates.Enqueue(typeof(T));
        }

        public async Task ConsumeFault<T>(ConsumeContext<T> context, TimeSpan duration, string consumerType, Exception exception)
            where T : class => Errors.Enqueue(exception);

        static (Uri, string) KeyOf(ReceiveContext context) => (context.InputAddress, context.Body.GetString());
    }

    const string JobQueues = "encoder job job-type job-attempt";

    readonly TaskCompletionSource<JobContext> running = new(TaskCreationOptions.RunContinuationsAsynchronously);
    ServiceProvider services = null!;
    Repeater transport = null!;
    Func<Exception, bool> isExpected = _ => false;
    Action<IMessageTypeFilterConfigurator>? messageTypes;
    bool allowsSagasInMemory;

    IBusControl Bus => services.GetRequiredService<IBusControl>();

    public async ValueTask DisposeAsync()
    {
        GC.SuppressFinalize(this);
        await Bus.StopAsync();
        await services.DisposeAsync();
    }

    static Rows RowsOf(PipeContext context) => context.GetPayload<IServiceProvider>().GetRequiredService<Rows>();

    static void Listen<T>(IBusRegistrationConfigurator bus, string queue, int order) where T : class =>
        bus.AddHandler((ConsumeContext<T> _, Rows rows) => rows.AddAsync(order)).Endpoint(endpoint => endpoint.Name = queue);

    static void AddJobs<T>(IBusRegistrationConfigurator bus) where T : class, IConsumer
    {
        bus.AddConsumer<T>();
        bus.SetJobConsumerOptions();
        bus.AddJobSagaStateMachines();
    }

    void UseInbox(IConsumePipeConfigurator pipe, IRegistrationContext context) => pipe.UseIdemInbox<BookstoreContext>(context, messageTypes);

    // Only the given queues are registered as consumers. By default, the inbox is on the bus.
    async Task StartAsync(
        string queues, Action<IBusRegistrationConfigurator> add,
        Action<IInMemoryBusFactoryConfigurator, IRegistrationContext>? configure = null)
    {
        foreach (var queue in queues.Split(' ', StringSplitOptions.RemoveEmptyEntries))
            await Server.AskAsync($"SELECT {Edition.Quoted}.idem_register('{Name}.{queue}')");
        services = Server.AddTo(new ServiceCollection()).AddSingleton(this).AddScoped<Rows>()
            .AddScoped<DbContext>(scope => scope.GetRequiredService<BookstoreContext>())
            .AddIdemInbox(options => (options.ConsumerPrefix, options.AllowSeparateSagaStorage) = (Name + ".", allowsSagasInMemory))
            .AddMassTransit(bus =>
            {
                bus.SetKebabCaseEndpointNameFormatter();
                bus.SetInMemorySagaRepositoryProvider();
                bus.AddDelayedMessageScheduler();
                add(bus);
                bus.UsingInMemory((context, memory) =>
                {
                    memory.UseDelayedMessageScheduler();
                    (configure ?? UseInbox)(memory, context);
                    memory.ConfigureEndpoints(context);
                });
            }).BuildServiceProvider();
        Bus.ConnectReceiveObserver(transport = new(Bus));
        await Bus.StartAsync();
    }

    async Task UntilAsync(Func<Task<bool>> state)
    {
        await Wait.UntilAsync(async () => !transport.Errors.All(isExpected) || await state());
        Assert.All(transport.Errors, error => Assert.True(isExpected(error), $"{error}"));
    }

    async Task ExpectAsync(string orders)
    {
        await UntilAsync(async () => (await Orders()).Length >= orders.Length && transport.IsIdle);
        Assert.Equal(orders, await Orders());
    }

    [Theory]
    [InlineData("bus")]
    [InlineData("endpoints")]
    public async Task A_job_is_submitted_once_and_keeps_what_it_saves(string position)
    {
        await StartAsync($"{JobQueues} done completed", bus =>
        {
            AddJobs<Encoder>(bus);
            Listen<Done>(bus, "done", 2);
            Listen<JobCompleted<Encode>>(bus, "completed", 3);
            if (position == "endpoints")
                bus.AddConfigureEndpointsCallback((context, _, endpoint) => UseInbox(endpoint, context));
        }, (memory, context) =>
        {
            if (position == "bus")
                UseInbox(memory, context);
        });
        await Bus.Publish(new Encode());
        await ExpectAsync("1 2 3");
        await Bus.SubmitJob(new Encode(), CancellationToken.None);
        await ExpectAsync("1 1 2 2 3 3");
    }

    [Fact]
    public async Task A_job_that_fails_keeps_what_it_saved_and_has_one_fault()
    {
        await StartAsync($"{JobQueues} faulted", bus =>
        {
            AddJobs<Encoder>(bus);
            Listen<Fault<Encode>>(bus, "faulted", 2);
        });
        await Bus.Publish(new Encode("fails"));
        await ExpectAsync("1 2");
    }

    [Fact]
    public async Task A_job_reports_its_status_and_can_be_cancelled()
    {
        await StartAsync($"{JobQueues} cancelled", bus =>
        {
            AddJobs<Encoder>(bus);
            Listen<JobCanceled>(bus, "cancelled", 1);
        });
        await Bus.Publish(new Encode("waits"));
        await UntilAsync(async () => running.Task.IsCompleted);
        var job = await running.Task;
        var status = await Bus.CreateRequestClient<GetJobAttemptStatus>(job.DestinationAddress!, RequestTimeout.After(m: 3))
            .GetResponse<JobAttemptStatus>(new { job.JobId, job.AttemptId });
        Assert.Equal(JobStatus.Running, status.Message.Status);
        await Bus.CancelJob(job.JobId);
        await ExpectAsync("1");
        Assert.Contains(typeof(CancelJobAttempt), transport.Duplicates);
    }

    [Fact]
    public async Task Two_types_of_job_may_share_a_queue()
    {
        var completed = new ConcurrentDictionary<Type, bool>();
        await StartAsync($"{JobQueues} converter", AddJobs<Converter>, (memory, context) =>
        {
            UseInbox(memory, context);
            memory.ReceiveEndpoint("completed", endpoint =>
            {
                endpoint.Handler<JobCompleted<Encode>>(async _ => completed[typeof(Encode)] = true);
                endpoint.Handler<JobCompleted<Resize>>(async _ => completed[typeof(Resize)] = true);
            });
        });
        await Bus.Publish(new Encode());
        await Bus.Publish(new Resize());
        await UntilAsync(async () => completed.Count == 2);
        await ExpectAsync("1 2");
    }

    // The payment comes first, and is redelivered until the saga exists.
    [Fact]
    public async Task A_state_machine_gets_each_event_response_and_scheduled_message_once()
    {
        allowsSagasInMemory = true;
        await StartAsync("order responder", bus =>
        {
            bus.AddSagaStateMachine<Checkout, Order>();
            bus.AddConsumer<Responder>();
        });
        var (order, payment) = (Guid.NewGuid(), Guid.NewGuid());
        await Bus.Publish(new Paid(order), message => message.MessageId = payment);
        await UntilAsync(async () => transport.HasEnded(payment));
        await Bus.Publish(new Placed(order));
        await ExpectAsync("1 2 3 4 5");
    }

    [Fact]
    public async Task A_saga_may_begin_a_transaction()
    {
        allowsSagasInMemory = true;
        await StartAsync("shipment", bus => bus.AddSaga<Shipment>());
        await Bus.Publish(new Work(1, Guid.NewGuid()));
        await ExpectAsync("1");
    }

    [Theory]
    [InlineData("endpoint", "2")]
    [InlineData("saga", "")]
    [InlineData("redelivery on the saga", "2")]
    public async Task A_failed_try_of_a_saga_commits_nothing(string policy, string orders)
    {
        static bool IsRefusal(Exception error) => error.Message.Contains("retried inside its transaction");
        allowsSagasInMemory = true;
        isExpected = error => error is FormatException || (policy == "saga" && IsRefusal(error));
        await StartAsync("parcel", bus => bus.AddSaga<Parcel>((_, saga) =>
        {
            if (policy == "saga")
                saga.UseMessageRetry(retry => retry.Immediate(1));
            if (policy == "redelivery on the saga")
                saga.UseDelayedRedelivery(redelivery => redelivery.Intervals(1));
        }), (memory, context) =>
        {
            if (policy == "endpoint")
                memory.UseMessageRetry(retry => retry.Immediate(1));
            UseInbox(memory, context);
        });
        var id = Guid.NewGuid();
        await Bus.Publish(new Work(1, id), message => message.MessageId = id);
        await UntilAsync(async () => transport.HasEnded(id));
        await ExpectAsync(orders);
        Assert.Equal(policy == "saga", transport.Errors.Any(IsRefusal));
    }

    [Fact]
    public async Task A_future_is_completed_once()
    {
        allowsSagasInMemory = true;
        await StartAsync("responder responder-future", bus => bus.AddFutureRequestConsumer<Promise, Responder, Work, Done>());
        var response = Bus.CreateRequestClient<Work>(RequestTimeout.After(m: 3)).GetResponse<Done>(new Work(1, Guid.NewGuid()));
        await UntilAsync(async () => response.IsCompleted);
        Assert.Equal(1, (await response).Message.Order);
        await ExpectAsync("1");
    }

    [Fact]
    public async Task A_request_is_answered_once()
    {
        await StartAsync("responder done", bus =>
        {
            bus.AddConsumer<Responder>();
            Listen<Done>(bus, "done", 3);
        });
        var response = await Bus.CreateRequestClient<Work>(RequestTimeout.After(m: 3)).GetResponse<Done>(new Work(1));
        Assert.Equal(1, response.Message.Order);
        await Bus.Publish(new Work(2), request => request.ResponseAddress = new("loopback://localhost/done"));
        await ExpectAsync("1 2 3");
    }

    [Fact]
    public async Task A_fault_is_a_message_of_its_own()
    {
        var tries = 0;
        isExpected = error => error is FormatException;
        await StartAsync("work faulted", bus =>
        {
            bus.AddHandler((ConsumeContext<Work> _, Rows rows) => ++tries == 1 ? throw new FormatException() : rows.AddAsync(1));
            Listen<Fault<Work>>(bus, "faulted", 2);
        });
        await Bus.Publish(new Work(1));
        await ExpectAsync("1 2");
    }

    [Fact]
    public async Task A_scheduled_message_is_claimed_when_it_arrives()
    {
        await StartAsync("work done", bus =>
        {
            bus.AddHandler((ConsumeContext<Work> context) => context.SchedulePublish(TimeSpan.FromMilliseconds(20), new Done(1)) as Task);
            Listen<Done>(bus, "done", 1);
        });
        await Bus.CreateDelayedMessageScheduler().SchedulePublish(TimeSpan.FromMilliseconds(20), new Work(1));
        await ExpectAsync("1");
    }

    [Fact]
    public async Task A_subscriber_of_a_routing_slip_gets_each_event_once()
    {
        await StartAsync("packer_execute stepped completed", bus =>
        {
            bus.AddExecuteActivity<Packer, Work>();
            Listen<RoutingSlipActivityCompleted>(bus, "stepped", 3);
            Listen<Done>(bus, "completed", 4);
        });
        var slip = new RoutingSlipBuilder(Guid.NewGuid());
        slip.AddActivity("first", new("queue:packer_execute"), new Work(1));
        slip.AddActivity("second", new("queue:packer_execute"), new Work(2));
        slip.AddSubscription(new("queue:stepped"), RoutingSlipEvents.ActivityCompleted);
        await slip.AddSubscription(new("queue:completed"), RoutingSlipEvents.ActivityCompleted, events => events.Send(new Done(4)));
        await Bus.Execute(slip.Build());
        await ExpectAsync("1 2 3 3 4 4");
    }

    [Theory]
    [InlineData(true)]
    [InlineData(false)]
    public async Task A_batch_consumer_makes_its_own_claims_once_it_is_excluded(bool excluded)
    {
        if (excluded)
            messageTypes = types => types.Exclude<Batch<Work>>();
        else
            isExpected = error => error is InvalidDataException && error.Message.Contains("ProcessBatchAsync");
        await StartAsync("batcher", bus => bus.AddConsumer<Batcher>(consumer =>
            consumer.Options<BatchOptions>(batch => batch.SetMessageLimit(2).SetTimeLimit(ms: 100))));
        await Bus.PublishBatch([new Work(1), new Work(2)]);
        await UntilAsync(async () => excluded || !transport.Errors.IsEmpty);
        await ExpectAsync(excluded ? "1 2" : "");
    }

    [Fact]
    public async Task A_scoped_mediator_works_under_the_claim_of_its_caller()
    {
        await StartAsync("done", bus =>
        {
            bus.AddMediator(mediator => mediator.AddConsumer<Saver>().ExcludeFromConfigureEndpoints());
            bus.AddHandler(async (ConsumeContext<Done> context, IScopedMediator mediator) =>
            {
                await mediator.Send(new Work(1));
                if (context.GetRetryAttempt() == 0)
                    throw new FormatException();
            });
        }, (memory, context) =>
        {
            memory.UseMessageRetry(retry => retry.Immediate(1));
            UseInbox(memory, context);
        });
        await Bus.Publish(new Done(1));
        await services.GetRequiredService<IMediator>().Send(new Work(2));
        await ExpectAsync("1 2");
    }

    [Fact]
    public async Task An_inline_handler_and_an_observer_get_every_copy()
    {
        await StartAsync("", _ => { }, (memory, context) =>
        {
            UseInbox(memory, context);
            memory.ReceiveEndpoint("inline", endpoint =>
            {
                endpoint.Handler<Work>(_ => Server.AskAsync(Edition.Insert(Name, 1)));
                endpoint.Observer(new Watcher(() => Server.AskAsync(Edition.Insert(Name, 2))));
            });
        });
        await Bus.Publish(new Work(1));
        await ExpectAsync("1 1 2 2");
    }

    [Theory]
    [InlineData("excluded type", "1 1")]
    [InlineData("inbox on the other endpoints", "1 1 2")]
    public async Task A_temporary_queue_is_left_out(string remedy, string orders)
    {
        var excludes = remedy == "excluded type";
        if (excludes)
            messageTypes = types => types.Exclude<Work>();
        await StartAsync("lasting", bus =>
        {
            bus.AddConsumer<Saver>().Endpoint(endpoint => (endpoint.Temporary, endpoint.InstanceId) = (true, $"{Guid.NewGuid():N}"));
            if (!excludes)
                bus.AddHandler((ConsumeContext<Work> _, Rows rows) => rows.AddAsync(2)).Endpoint(endpoint =>
                {
                    endpoint.Name = "lasting";
                    endpoint.AddConfigureEndpointCallback((context, lasting) => UseInbox(lasting, context));
                });
        }, excludes ? null : (_, _) => { });
        await Bus.Publish(new Work(1));
        await ExpectAsync(orders);
    }
}

// Redeliveries, faults and outgoing messages with MassTransit.
using System.Collections.Concurrent;
using Bookstore;
using IdemInbox;
using MassTransit;
using Microsoft.EntityFrameworkCore;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Options;

namespace Packages;

public abstract class MassTransitTests(Edition edition) : EditionTests(edition), IAsyncDisposable
{
    public record Work;

    public record Accepted;

    public record Reply;

    public record Question;

    public record Answer;

    public delegate Task Handler(ConsumeContext<Work> context, BookstoreContext database, int run);

    public class Worker(BookstoreContext database, MassTransitTests test) : IConsumer<Work>
    {
        public Task Consume(ConsumeContext<Work> context) => test.handler(context, database, Interlocked.Increment(ref test.runs));
    }

    public class TakesPublisher<T>(IPublishEndpoint events) : IFilter<ConsumeContext<T>> where T : class
    {
        public IPublishEndpoint Events => events;

        public Task Send(ConsumeContext<T> context, IPipe<ConsumeContext<T>> next) => next.Send(context);

        public void Probe(ProbeContext context)
        {
        }
    }

    protected sealed class Refusal(Func<SendContext, bool> applies, Exception? error = null) : ISendObserver
    {
        public Task PreSend<T>(SendContext<T> context) where T : class =>
            applies(context) ? throw error ?? new IOException() : Task.CompletedTask;

        public Task PostSend<T>(SendContext<T> context) where T : class => Task.CompletedTask;

        public Task SendFault<T>(SendContext<T> context, Exception exception) where T : class => Task.CompletedTask;
    }

    // Counts the deliveries to the queue that have ended.
    public sealed class Deliveries(string queue) : IReceiveObserver
    {
        int ended;

        public int Ended => ended;

        public void Count() => Interlocked.Increment(ref ended);

        public async Task PostReceive(ReceiveContext context)
        {
            if (context.InputAddress.Segments[^1] == queue)
                Count();
        }

        public Task ReceiveFault(ReceiveContext context, Exception exception) => Task.CompletedTask;

        public Task PreReceive(ReceiveContext context) => Task.CompletedTask;

        public Task PostConsume<T>(ConsumeContext<T> context, TimeSpan duration, string consumerType)
            where T : class => Task.CompletedTask;

        public Task ConsumeFault<T>(ConsumeContext<T> context, TimeSpan duration, string consumerType, Exception exception)
            where T : class => Task.CompletedTask;
    }

    sealed record End;

    protected static readonly TimeSpan Moment = TimeSpan.FromMilliseconds(1);

    readonly Deliveries deliveries = new("work");
    readonly ConcurrentQueue<string> heard = [];
    ServiceProvider services = null!;
    Handler handler = null!;
    int runs;

    protected IBusControl Bus => services.GetRequiredService<IBusControl>();

    protected Guid Id { get; } = Guid.NewGuid();

    protected Action<IInMemoryReceiveEndpointConfigurator, IRegistrationContext>? Endpoint { get; set; }

    protected Action<IServiceCollection>? More { get; set; }

    protected Action<IInMemoryBusFactoryConfigurator, IRegistrationContext>? Factory { get; set; }

    Action<IConsumerConfigurator<Worker>>? Consumer { get; set; }

    public async ValueTask DisposeAsync()
    {
        GC.SuppressFinalize(this);
        await Bus.StopAsync();
        await services.DisposeAsync();
    }

    protected async Task StartAsync(Handler work)
    {
        handler = work;
        var collection = Server.AddTo(new ServiceCollection()).AddSingleton(this)
            .AddIdemInbox(options => (options.ConsumerPrefix, options.SweepInterval) = (Name + ".", TimeSpan.FromDays(1)))
            .AddMassTransit(bus =>
            {
                bus.AddConsumer<Worker>();
                bus.UsingInMemory((context, memory) =>
                {
                    memory.UseDelayedMessageScheduler();
                    Factory?.Invoke(memory, context);
                    memory.ReceiveEndpoint("work", endpoint =>
                    {
                        endpoint.ConcurrentMessageLimit = 1;
                        Endpoint?.Invoke(endpoint, context);
                        endpoint.UseIdemInbox<BookstoreContext>(context);
                        endpoint.ConfigureConsumer(context, Consumer);
                    });
                    memory.ReceiveEndpoint("listener", endpoint =>
                    {
                        endpoint.ConcurrentMessageLimit = 1;
                        endpoint.Handler<Accepted>(async message => heard.Enqueue("event" + message.Headers.Get("Note", "")));
                        endpoint.Handler<Reply>(async _ => heard.Enqueue("reply"));
                        endpoint.Handler<Fault<Work>>(async _ => heard.Enqueue("fault"));
                        endpoint.Handler<Question>(question => question.RespondAsync(new Answer()));
                        endpoint.Handler<End>(async _ => heard.Enqueue("end"));
                    });
                });
            });
        More?.Invoke(collection);
        services = collection.BuildServiceProvider();
        Bus.ConnectReceiveObserver(deliveries);
        await Bus.StartAsync();
    }

    // Sends a copy, and waits until so many deliveries have ended in all.
    protected async Task DeliverAsync(int ended, Action<SendContext>? configure = null)
    {
        await Bus.Publish(new Work(), message =>
        {
            (message.MessageId, message.ResponseAddress) = (Id, new("loopback://localhost/listener"));
            configure?.Invoke(message);
        });
        await Wait.UntilAsync(async () => deliveries.Ended >= ended);
    }

    protected async Task<string> HeardAsync()
    {
        await Bus.Publish(new End());
        await Wait.UntilAsync(async () => heard.Contains("end"));
        var all = string.Join(' ', heard.Where(name => name != "end"));
        heard.Clear();
        return all;
    }

    protected static bool IsReply(SendContext context) => context.SupportedMessageTypes.Contains(MessageUrn.ForTypeString<Reply>());

    protected void Add(BookstoreContext database, int order, string title = "Dune") =>
        database.Add(new Reservation { Consumer = Name, OrderId = order, Title = title });

    [Theory]
    [InlineData("Defer", null)]
    [InlineData("Redeliver", null)]
    [InlineData("Redeliver", true)]
    [InlineData("Redeliver", false)]
    public async Task A_message_that_the_consumer_postpones_comes_back(string method, bool? policyReplacesId)
    {
        if (policyReplacesId is { } replace)
            Endpoint = (endpoint, _) => endpoint.UseDelayedRedelivery(policy =>
            {
                policy.ReplaceMessageId = replace;
                policy.Intervals(Moment);
            });
        await StartAsync(async (context, database, run) =>
        {
            Add(database, run);
            if (run < 3)
                await (method == "Defer" ? context.Defer(Moment) : context.Redeliver(Moment));
        });
        await DeliverAsync(3);
        await DeliverAsync(4);
        Assert.Equal("1 2 3", await Orders());
    }

    [Fact]
    public async Task A_deferred_message_comes_back_although_its_consumer_was_renamed_meanwhile()
    {
        Endpoint = (endpoint, _) => endpoint.UseExecuteAsync(async _ =>
        {
            if (runs != 1)
                return;
            await Server.AskAsync($"""
                SELECT {Edition.Quoted}.idem_import(message_id, '{Name}.renamed', received_at, fingerprint)
                FROM {Edition.Quoted}.idem_inbox WHERE consumer = '{Name}.work'
                """);
            services.GetRequiredService<IOptions<IdemInboxOptions>>().Value.ConsumerNames[new("loopback://localhost/work")] = "renamed";
        });
        await StartAsync(async (context, database, run) =>
        {
            Add(database, run);
            if (run == 1)
                await context.Defer(Moment);
        });
        await DeliverAsync(2);
        await DeliverAsync(3);
        Assert.Equal("1 2", await Orders());
        Assert.Equal(Outcome.Duplicate, await Client.ProcessAsync(new($"{Id}/1", $"{Name}.renamed"), Nothing));
    }

    [Theory]
    [InlineData(true, false)]
    [InlineData(false, false)]
    [InlineData(true, true)]
    public async Task A_redelivery_after_a_failure_is_the_same_message(bool scheduled, bool deferred)
    {
        Endpoint = (endpoint, _) =>
        {
            if (scheduled)
                endpoint.UseScheduledRedelivery(policy => policy.Intervals(Moment, Moment, Moment));
            else
                endpoint.UseDelayedRedelivery(policy => policy.Intervals(Moment, Moment, Moment));
        };
        await StartAsync(async (context, database, run) =>
        {
            if (deferred && run == 1)
                await context.Defer(Moment);
            else if (run < 3)
                throw new FormatException();
            else
                Add(database, 1);
        });
        await DeliverAsync(3);
        await DeliverAsync(4);
        Assert.Equal("1", await Orders());
    }

    [Theory]
    [InlineData("retry", true)]
    [InlineData("retry", false)]
    [InlineData("scope", true)]
    [InlineData("in-memory outbox", true)]
    public async Task A_redelivery_after_a_failed_send_is_the_same_message(string around, bool scheduled)
    {
        Factory = (bus, context) =>
        {
            if (around == "retry")
                bus.UseMessageRetry(retry => retry.Immediate(1));
            else if (around == "scope")
                bus.UseServiceScope(context);
        };
        Endpoint = (endpoint, context) =>
        {
            if (scheduled)
                endpoint.UseScheduledRedelivery(policy => policy.Intervals(Moment));
            else
                endpoint.UseDelayedRedelivery(policy =>
                {
                    policy.ReplaceMessageId = true;
                    policy.Intervals(Moment);
                });
            if (around == "in-memory outbox")
                endpoint.UseInMemoryOutbox(context);
        };
        await StartAsync((context, database, _) =>
        {
            Add(database, 1);
            return context.RespondAsync(new Reply());
        });
        var replies = 0;
        Bus.ConnectSendObserver(new Refusal(context => IsReply(context) && replies++ == 0));
        await DeliverAsync(2);
        await DeliverAsync(3);
        Assert.Equal("1", await Orders());
    }

    [Theory]
    [InlineData(true, false)]
    [InlineData(false, true)]
    [InlineData(true, true)]
    public async Task What_was_injected_earlier_sends_with_the_try_that_commits(bool filter, bool sharedScope)
    {
        Endpoint = (endpoint, context) =>
        {
            if (sharedScope)
                endpoint.UseServiceScope(context);
            endpoint.UseMessageRetry(retry => retry.Immediate(1));
            if (filter)
                endpoint.UseConsumeFilter(typeof(TakesPublisher<>), context);
        };
        await StartAsync(async (context, database, run) =>
        {
            var scope = context.GetPayload<IServiceProvider>();
            Add(database, run);
            await scope.GetRequiredService<IRequestClient<Question>>().GetResponse<Answer>(new Question());     // never held
            await scope.GetRequiredService<IPublishEndpoint>().Publish(new Accepted(), message => message.Headers.Set("Note", $"{run}"));
            await (await scope.GetRequiredService<ISendEndpointProvider>().GetSendEndpoint(context.ResponseAddress!)).Send(new Reply());
            if (run == 1)
                throw new FormatException();
        });
        await DeliverAsync(1);
        Assert.Equal(("2", "event2 reply"), (await Orders(), await HeardAsync()));
    }

    [Theory]
    [InlineData(false)]
    [InlineData(true)]
    public async Task A_failed_try_schedules_nothing(bool inMemoryOutbox)
    {
        Endpoint = (endpoint, context) =>
        {
            endpoint.UseMessageRetry(retry => retry.Immediate(1));
            if (inMemoryOutbox)
                endpoint.UseInMemoryOutbox(context);
        };
        await StartAsync(async (context, _, run) =>
        {
            await context.ScheduleSend(context.ResponseAddress!, Moment, new Reply());
            if (run == 1)
                throw new FormatException();
        });
        var replies = 0;
        Bus.ConnectSendObserver(new Refusal(context => IsReply(context) && ++replies < 0));
        await DeliverAsync(1);
        await Wait.UntilAsync(async () => heard.Contains("reply"));
        Assert.Equal(1, replies);
    }

    [Fact]
    public async Task A_mismatch_stays_one_when_it_is_redelivered()
    {
        Endpoint = (endpoint, _) => endpoint.UseDelayedRedelivery(policy => policy.Intervals(Moment));
        await StartAsync(async (_, database, run) => Add(database, run));
        await Client.ProcessAsync(new(Id, Name + ".work", "other content"), Nothing);
        await DeliverAsync(2);
        Assert.Empty(await Orders());
        Assert.Equal(2L, await Server.AskAsync(
            $"SELECT sum(deliveries)::int8 FROM {Edition.Quoted}.idem_attention WHERE consumer = '{Name}.work'"));
    }

    [Fact]
    public async Task A_message_that_release_1_1_postponed_is_processed()
    {
        await StartAsync(async (_, database, run) => Add(database, run));
        await DeliverAsync(1);
        await DeliverAsync(2, message =>
        {
            message.MessageId = Guid.NewGuid();
            message.Headers.Set(MessageHeaders.OriginalMessageId, $"{Id}");
            message.Headers.Set(MessageHeaders.RedeliveryCount, 1);
        });
        Assert.Equal("1 2", await Orders());
    }

    [Theory]
    [InlineData("Dune", false, "event reply")]
    [InlineData("a\0b", false, "fault")]
    [InlineData("a\0b", true, "fault")]
    [InlineData("fails at the commit", true, "fault")]
    public async Task Work_that_cannot_be_saved_sends_only_the_fault(string title, bool retries, string sent)
    {
        if (retries)
            Endpoint = (endpoint, _) => endpoint.UseMessageRetry(retry => retry.Immediate(2));
        await StartAsync(async (context, database, _) =>
        {
            Add(database, 1, title);
            await context.GetPayload<IServiceProvider>().GetRequiredService<IPublishEndpoint>().Publish(new Accepted());
            context.Respond(new Reply());
        });
        await DeliverAsync(1);
        Assert.Equal(sent, await HeardAsync());
    }

    [Theory]
    [InlineData(false, "1", "fault")]
    [InlineData(true, "1 2", "")]
    public async Task A_consumer_that_rolls_back_is_retried_only_if_it_throws(bool throws, string orders, string sent)
    {
        Endpoint = (endpoint, _) =>
        {
            endpoint.UseDelayedRedelivery(policy => policy.Intervals(Moment));
            endpoint.UseMessageRetry(retry => retry.Immediate(2));
        };
        await StartAsync(async (_, database, run) =>
        {
            if (run == 1 || !throws)
                await database.Database.RollbackTransactionAsync();
            await database.Database.ExecuteSqlRawAsync(Edition.Insert(Name, run));
            if (run == 1 && throws)
                throw new FormatException();
        });
        await DeliverAsync(1);
        Assert.Equal((orders, sent), (await Orders(), await HeardAsync()));
    }

    [Fact]
    public async Task A_try_that_EF_Core_repeats_sends_nothing()
    {
        await StartAsync(async (context, _, run) =>
        {
            await context.Publish(new Accepted());
            if (run == 1)
                throw new TimeoutException();
        });
        await DeliverAsync(1);
        Assert.Equal("event", await HeardAsync());
    }

    [Theory]
    [InlineData(1)]
    [InlineData(2)]
    public async Task A_copy_that_fails_before_the_inbox_is_redelivered_as_the_same_message(int failing)
    {
        var copies = 0;
        Endpoint = (endpoint, _) =>
        {
            endpoint.UseScheduledRedelivery(policy => policy.Intervals(Moment));
            endpoint.UseExecute(_ => Assert.NotEqual(failing, ++copies));
        };
        await StartAsync(async (_, database, run) => Add(database, run));
        await DeliverAsync(failing == 1 ? 2 : 1);
        await DeliverAsync(3);
        Assert.Equal("1", await Orders());
    }

    [Fact]
    public async Task Redelivery_on_a_consumer_rolls_back()
    {
        Consumer = consumer => consumer.UseDelayedRedelivery(policy => policy.Intervals(Moment));
        await StartAsync(async (context, database, run) =>
        {
            Add(database, run);
            await context.Publish(new Accepted());
            if (run == 1)
                throw new FormatException();
        });
        await DeliverAsync(2);
        await DeliverAsync(3);
        Assert.Equal(("2", "event"), (await Orders(), await HeardAsync()));
    }
}

// The messages that MassTransit's consumers store with their claims.
using Bookstore;
using IdemInbox;
using MassTransit;
using Microsoft.Extensions.DependencyInjection;

namespace Packages;

public class MassTransitOutboxOnExtension(ExtensionEdition edition) : MassTransitOutboxTests(edition);

public class MassTransitOutboxOnPortable(PortableEdition edition) : MassTransitOutboxTests(edition);

// RabbitMQ binds an event's exchange to those of its base types only when the event is first published.
public class MassTransitOutboxOnRabbitMq(PortableEdition edition) : EditionTests(edition)
{
    public record Start;

    public record General;

    public record Particular : General;

    public class Publisher : IConsumer<Start>
    {
        public Task Consume(ConsumeContext<Start> context) => context.Publish(new Particular());
    }

    [Fact]
    public async Task A_stored_event_reaches_the_subscribers_of_its_base_type()
    {
        var heard = new TaskCompletionSource(TaskCreationOptions.RunContinuationsAsynchronously);
        await using var services = Server.AddTo(new ServiceCollection()).AddMassTransit(bus =>
        {
            bus.AddConsumer<Publisher>();
            bus.UsingRabbitMq((context, rabbit) =>
            {
                rabbit.Host(TestQueue.Broker.Uri);
                rabbit.ReceiveEndpoint(Name, endpoint =>
                {
                    endpoint.AutoDelete = true;
                    endpoint.UseIdemInboxAndOutbox<BookstoreContext>(context);
                    endpoint.ConfigureConsumers(context);
                    endpoint.Handler<General>(async _ => heard.TrySetResult());
                });
            });
        }).BuildServiceProvider();
        var control = services.GetRequiredService<IBusControl>();
        await control.StartAsync();
        await control.Publish(new Start());
        await heard.Task.WaitAsync(TimeSpan.FromMinutes(3));
        await control.StopAsync();
    }
}

public abstract class MassTransitOutboxTests(Edition edition) : MassTransitTests(edition)
{
    public record Special : Accepted;

    int refusals;

    Task<object?> Unsent() => Server.AskAsync($"SELECT count(*) FROM {Edition.Quoted}.idem_outbox JOIN {Edition.Quoted}.idem_consumer " +
        $"USING (consumer_id) WHERE name = '{Name}.work' AND message_id = '{Id}'");

    Task<object?> AgeAsync() => Server.AskAsync($"SELECT {Edition.Quoted}.idem_age('1 min')");

    Task<object?> Parked() =>
        Server.AskAsync($"SELECT count(*) FROM {Edition.Quoted}.idem_attention WHERE consumer = '{Name}.work' AND state = 'parked'");

    // The transport refuses the stored reply once.
    async Task FailToReplyAsync()
    {
        await StartAsync(async (context, database, run) =>
        {
            Add(database, run);
            await context.Publish(new Special(), message => message.Headers.Set("Note", "\0é"));
            await context.RespondAsync(new Reply());
        });
        Bus.ConnectSendObserver(new Refusal(context => IsReply(context) && refusals++ == 0));
        await DeliverAsync(1);
        Assert.Equal(("event\0é fault", 1L), (await HeardAsync(), await Unsent()));
    }

    [Theory]
    [InlineData(false)]
    [InlineData(true)]
    public async Task A_redelivery_sends_what_is_left(bool inMemoryOutbox)
    {
        if (inMemoryOutbox)
            Endpoint = (endpoint, context) => endpoint.UseInMemoryOutbox(context);
        await FailToReplyAsync();
        await DeliverAsync(2);
        await DeliverAsync(3);
        Assert.Equal(("1", "reply", 0L), (await Orders(), await HeardAsync(), await Unsent()));
    }

    [Fact]
    public async Task A_sweeper_sends_what_is_left()
    {
        await FailToReplyAsync();
        await AgeAsync();
        Assert.Equal(1, await Client.SweepAsync(Name + ".work", Bus.SendUnsentAsync, TimeSpan.Zero));
        Assert.Equal(("reply", 0L), (await HeardAsync(), await Unsent()));
    }

    [Fact]
    public async Task The_sweeper_starts_by_itself()
    {
        More = services => services.AddIdemInbox(options => options.SweepInterval = TimeSpan.FromMilliseconds(50));
        await FailToReplyAsync();
        await AgeAsync();
        await Wait.UntilAsync(async () => await Unsent() is 0L);
        Assert.Equal("reply", await HeardAsync());
    }

    [Fact]
    public async Task An_invalid_message_is_parked_and_its_cause_acknowledged()
    {
        await StartAsync((context, _, _) => context.RespondAsync(new Reply()));
        using (Bus.ConnectSendObserver(new Refusal(IsReply, new InvalidMessageException("too large"))))
            await DeliverAsync(1);
        await DeliverAsync(2);
        Assert.Equal(("", 1L), (await HeardAsync(), await Parked()));
        await Server.AskAsync($"SELECT {Edition.Quoted}.idem_replay('{Name}.work')");
        Assert.Equal(1, await Client.SweepAsync(Name + ".work", Bus.SendUnsentAsync, TimeSpan.Zero));
        Assert.Equal("reply", await HeardAsync());
    }

    [Fact]
    public async Task A_sweeper_parks_what_MassTransit_did_not_store_and_sends_the_rest()
    {
        await Assert.ThrowsAsync<IOException>(() => Client.ProcessAsync(new(1, Name + ".work"),
            (_, outbox) => outbox.SendAsync("topic", "body"u8.ToArray()), (_, _) => throw new IOException()));
        await FailToReplyAsync();
        await AgeAsync();
        await Assert.ThrowsAsync<AggregateException>(() => Client.SweepAsync(Name + ".work", Bus.SendUnsentAsync, TimeSpan.Zero));
        Assert.Equal(("reply", 1L), (await HeardAsync(), await Parked()));
    }

    [Fact]
    public async Task A_delay_is_kept()
    {
        await StartAsync(async (context, _, _) =>
        {
            await context.Publish(new Accepted(), message => message.Delay = TimeSpan.FromHours(1));
            await context.RespondAsync(new Reply());
        });
        await DeliverAsync(1);
        Assert.Equal("reply", await HeardAsync());
    }

    [Fact]
    public async Task A_context_may_publish_while_it_saves()
    {
        More = services => services.AddScoped(scope =>
        {
            var (database, events) = (ActivatorUtilities.CreateInstance<BookstoreContext>(scope), scope.GetRequiredService<IPublishEndpoint>());
            database.SavingChanges += (_, _) => events.Publish(new Accepted()).Wait();
            return database;
        });
        await StartAsync(async (_, database, run) => Add(database, run, run == 1 ? "fails at the commit" : "Dune"));
        await DeliverAsync(1);
        await DeliverAsync(2);
        Assert.Equal("fault event", await HeardAsync());
    }
}

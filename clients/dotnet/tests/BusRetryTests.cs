// UseIdemInbox() with MassTransit's retry policies in each position.
using Bookstore;
using IdemInbox;
using MassTransit;
using MassTransit.Testing;
using Microsoft.EntityFrameworkCore;
using Microsoft.Extensions.DependencyInjection;

namespace Packages;

public class BusRetryTests(PortableEdition edition) : EditionTests(edition)
{
    public record Work(string Sql);

    public class FailsOnce(BookstoreContext database, HashSet<Guid?> seen) : IConsumer<Work>
    {
        public async Task Consume(ConsumeContext<Work> context)
        {
            await database.Database.ExecuteSqlRawAsync(context.Message.Sql);
            if (seen.Add(context.MessageId))
                throw new FormatException();
        }
    }

    [Theory]
    [InlineData("bus", "1")]
    [InlineData("endpoint", "1")]
    [InlineData("consumer", "")]
    public async Task A_retry_never_commits_the_work_of_two_tries(string position, string orders)
    {
        await using var services = Server.AddTo(new ServiceCollection())
            .AddIdemInbox(options => options.ConsumerPrefix = Name + ".").AddSingleton(new HashSet<Guid?>())
            .AddMassTransitTestHarness(TextWriter.Null, bus =>
            {
                bus.AddConsumer<FailsOnce>();
                bus.UsingInMemory((context, memory) =>
                {
                    memory.UseIdemInbox<BookstoreContext>(context);
                    if (position == "bus")
                        memory.UseMessageRetry(retry => retry.Immediate(2));
                    memory.ReceiveEndpoint("work", endpoint =>
                    {
                        if (position == "endpoint")
                            endpoint.UseMessageRetry(retry => retry.Immediate(2));
                        endpoint.ConfigureConsumer<FailsOnce>(context, consumer =>
                        {
                            if (position == "consumer")
                                consumer.UseMessageRetry(retry => retry.Immediate(2));
                        });
                    });
                });
            }).BuildServiceProvider();
        var harness = services.GetRequiredService<ITestHarness>();
        var consumed = new OutboxTests.Acknowledgement();
        harness.Bus.ConnectReceiveObserver(consumed);
        await harness.Start();
        var id = Guid.NewGuid();
        await harness.Bus.Publish(new Work(Edition.Insert(Name, 1)), message => message.MessageId = id);
        await Task.WhenAny(consumed.Task).WaitAsync(TimeSpan.FromMinutes(3));
        Assert.Equal(orders, await Orders());
        Assert.Equal(orders == "" ? Outcome.Claimed : Outcome.Duplicate, await Client.ProcessAsync(new(id, Name + ".work"), Nothing));
    }
}

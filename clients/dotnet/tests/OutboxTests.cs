// MassTransit's inbox with EnableRetryOnFailure() and the in-memory outbox.
using System.Data.Common;
using IdemInbox;
using MassTransit;
using MassTransit.Testing;
using Microsoft.EntityFrameworkCore;
using Microsoft.EntityFrameworkCore.Diagnostics;
using Microsoft.Extensions.DependencyInjection;

namespace Packages;

public class OutboxTests(Database test)
{
    public record Placed;

    public record Accepted;

    public record Marker;

    // Raises one transient error at the given point.
    public class Failure(string point, Func<Task> afterRollback) : DbTransactionInterceptor
    {
        public bool Raised { get; private set; }

        public void At(string here)
        {
            if (here != point || Raised)
                return;
            Raised = true;
            throw new TimeoutException();
        }

        public override async ValueTask<InterceptionResult<DbTransaction>> TransactionStartingAsync(
            DbConnection connection, TransactionStartingEventData eventData, InterceptionResult<DbTransaction> result,
            CancellationToken cancellationToken = default)
        {
            if (Raised)
                await afterRollback();
            return result;
        }

        public override async ValueTask<InterceptionResult> TransactionCommittingAsync(
            DbTransaction transaction, TransactionEventData eventData, InterceptionResult result,
            CancellationToken cancellationToken = default)
        {
            At("before the commit");
            return result;
        }

        public override async Task TransactionCommittedAsync(
            DbTransaction transaction, TransactionEndEventData eventData, CancellationToken cancellationToken = default) =>
            At("after the commit");
    }

    public class Publisher(IPublishEndpoint endpoint, Failure failure) : IConsumer<Placed>
    {
        public async Task Consume(ConsumeContext<Placed> context)
        {
            await endpoint.Publish(new Accepted());
            failure.At("in the handler");
        }
    }

    internal sealed class Acknowledgement() : TaskCompletionSource(TaskCreationOptions.RunContinuationsAsynchronously), IReceiveObserver
    {
        public bool HasFaulted { get; private set; }

        public async Task PostReceive(ReceiveContext context) => TrySetResult();

        public async Task ReceiveFault(ReceiveContext context, Exception exception) => TrySetException(exception);

        public Task PreReceive(ReceiveContext context) => Task.CompletedTask;

        public Task PostConsume<T>(ConsumeContext<T> context, TimeSpan duration, string consumerType)
            where T : class => Task.CompletedTask;

        public async Task ConsumeFault<T>(ConsumeContext<T> context, TimeSpan duration, string consumerType, Exception exception)
            where T : class => HasFaulted = true;
    }

    [Theory]
    [InlineData("in the handler", false, 1)]
    [InlineData("before the commit", false, 1)]
    [InlineData("after the commit", false, 1)]
    [InlineData("in the handler", true, 0)]
    [InlineData("before the commit", true, 0)]
    public async Task Only_the_try_that_commits_publishes(string point, bool anotherCopyWins, int published)
    {
        var id = Guid.NewGuid();
        var failure = new Failure(point, () => anotherCopyWins
            ? test.Source.ProcessAsync(new(id, "outbox"), _ => Task.CompletedTask) : Task.CompletedTask);
        var (consumed, ended, heard) = (new Acknowledgement(), new Acknowledgement(), 0);
        await using var services = new ServiceCollection()
            .AddSingleton(failure)
            .AddScoped<DbContext>(_ => Database.Context(failure))
            .AddMassTransitTestHarness(TextWriter.Null, bus =>
            {
                bus.AddConsumer<Publisher>();
                bus.UsingInMemory((context, memory) => memory.ReceiveEndpoint("outbox", endpoint =>
                {
                    endpoint.UseInMemoryOutbox(context);
                    endpoint.UseIdemInbox<DbContext>(context);
                    endpoint.ConfigureConsumers(context);
                    endpoint.ConcurrentMessageLimit = 1;
                    endpoint.Handler<Accepted>(async _ => heard++);
                    endpoint.Handler<Marker>(async _ => ended.SetResult());
                }));
            }).BuildServiceProvider();
        var harness = services.GetRequiredService<ITestHarness>();
        harness.Bus.ConnectReceiveObserver(consumed);
        await harness.Start();
        await harness.Bus.Publish(new Placed(), message => message.MessageId = id);
        await consumed.Task.WaitAsync(TimeSpan.FromMinutes(1));
        Assert.True(failure.Raised);
        await harness.Bus.Publish(new Marker());
        await ended.Task.WaitAsync(TimeSpan.FromMinutes(1));
        Assert.Equal(published, heard);
    }
}

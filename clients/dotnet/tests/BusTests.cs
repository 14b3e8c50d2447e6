// What the filter for MassTransit does where one delivery is for several consumers.
using IdemInbox;
using MassTransit;
using MassTransit.Testing;
using Microsoft.EntityFrameworkCore;
using Microsoft.Extensions.DependencyInjection;

namespace Bus;      // MassTransit names messages by it

public class BusTests
{
    public record Ordered(int Number);

    public class FailsOnce : IConsumer<Ordered>
    {
        public Task Consume(ConsumeContext<Ordered> context) =>
            context.GetRetryAttempt() == 0 ? throw new IOException() : Task.CompletedTask;
    }

    public class AlsoFailsOnce : FailsOnce;

    // It must not pass for consumed when one of them has missed it.
    [Theory]
    [InlineData(true)]
    [InlineData(false)]
    public async Task Two_consumers_at_one_endpoint(bool ignoresInvalidData)
    {
        await using var services = new ServiceCollection()
            .AddScoped<DbContext>(_ => Database.Context())
            .AddMassTransitTestHarness(bus =>
            {
                bus.SetTestTimeouts(TimeSpan.FromMinutes(3), TimeSpan.FromMinutes(3));
                bus.AddConsumer<FailsOnce>();
                bus.AddConsumer<AlsoFailsOnce>();
                bus.UsingInMemory((context, memory) =>
                {
                    memory.UseMessageRetry(retry =>
                    {
                        retry.Immediate(3);
                        if (ignoresInvalidData)
                            retry.Ignore<InvalidDataException>();
                    });
                    memory.UseIdemInbox<DbContext>(context);
                    memory.ReceiveEndpoint("both", both => both.ConfigureConsumers(context));
                });
            }).BuildServiceProvider();
        var harness = services.GetRequiredService<ITestHarness>();
        await harness.Start();
        await harness.Bus.Publish(new Ordered(1));
        Assert.True(await harness.Published.Any(published =>
            published.MessageObject is ReceiveFault || (!ignoresInvalidData && published.MessageObject is Fault<Ordered>)));
    }
}

// What is particular to .NET about a runner that does not poll. Its scenarios are in clients/tests/contract.
using IdemInbox;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Diagnostics.HealthChecks;
using Microsoft.Extensions.Hosting;
using Npgsql;

namespace Packages;

public class RunnerWithoutPollingTests(PortableEdition edition) : RunnerBase(edition)
{
    static readonly TimeSpan Ample = TimeSpan.FromHours(1);

    [Fact]
    public async Task A_host_starts_and_is_ready_before_the_first_call_connects()
    {
        await using var source = NpgsqlDataSource.Create($"{Server.Name};Application Name={Name}");
        var builder = Host.CreateEmptyApplicationBuilder(null);
        builder.Services.AddSingleton(source).AddHealthChecks().AddIdemInboxRunners();
        builder.Services.AddIdemInboxRunner(Name, Reserves, (_, options) => options.Polling = false);
        builder.Services.AddIdemInboxRelay(Name + " web",
            (_, options) => (options.Polling, options.Publisher) = (false, (_, _) => Task.CompletedTask));
        using var host = builder.Build();
        await host.StartAsync();
        var report = await host.Services.GetRequiredService<HealthCheckService>().CheckHealthAsync();
        Assert.Equal(HealthStatus.Healthy, report.Status);
        Assert.Equal(0L, await Ask("SELECT count(*) FROM pg_stat_activity WHERE application_name = $consumer"));

        var runner = host.Services.GetRequiredKeyedService<InboxRunner>(Name);
        await runner.ReceiveAsync(Order(1));
        Assert.True(await runner.RunDueAsync(Ample));
        Assert.Equal("1", await Server.OrdersAsync(Name));
        await host.StopAsync();
    }

    [Fact]
    public async Task A_cancelled_call_begins_nothing_more_but_waits_for_the_running_handler()
    {
        using var cancellation = new CancellationTokenSource();
        var cancelled = new TaskCompletionSource();
        var runner = Runner(async (work, token) =>
        {
            await cancellation.CancelAsync();
            cancelled.TrySetResult();
            await Gate.Task;
            await Reserves(work, token);
        }, options => (options.Polling, options.Slots, options.TimeLimit) = (false, 1, Patience));
        await runner.ReceiveAsync(Order(1));
        await runner.ReceiveAsync(Order(2));
        var running = runner.RunDueAsync(Ample, cancellation.Token);
        await cancelled.Task.WaitAsync(Patience);
        await Assert.ThrowsAsync<TimeoutException>(() => running.WaitAsync(TimeSpan.FromSeconds(1)));
        Gate.SetResult();
        await Assert.ThrowsAnyAsync<OperationCanceledException>(() => running);
        Assert.Equal("1", await Server.OrdersAsync(Name));
    }

    [Fact]
    public async Task Waiting_for_a_slot_is_no_outage()
    {
        var runner = Runner(Reserves, options =>
            (options.Polling, options.Slots, options.TimeLimit) = (false, 1, TimeSpan.FromSeconds(1)));
        // The first message's publish keeps the only slot for longer than the time limit.
        await Ask("SELECT idem_claim('1', $consumer); SELECT idem_send('out', 'left over'); SELECT idem_complete()");
        var publishing = new TaskCompletionSource();
        runner.SetDefaultPublisher((_, _) =>
        {
            publishing.TrySetResult();
            return Gate.Task;
        });
        var first = runner.HandleAsync(new(1, null));
        await publishing.Task.WaitAsync(Patience);
        var second = runner.HandleAsync(Order(2));
        await Assert.ThrowsAsync<TimeoutException>(() => second.WaitAsync(TimeSpan.FromSeconds(2)));
        Gate.SetResult();
        await Task.WhenAll(first, second);
    }

    [Fact]
    public async Task A_refused_start_is_tried_again_by_the_next_call()
    {
        await using var relay = new InboxRelay(Server.Source, Name, this, new() { Polling = false });
        await Assert.ThrowsAsync<InvalidOperationException>(() => relay.RunDueAsync(Ample));
        relay.SetDefaultPublisher((_, _) => Task.CompletedTask);
        Assert.True(await relay.RunDueAsync(Ample));
        Assert.Equal(RunnerState.Ready, relay.Status.State);
    }

    [Fact]
    public void RabbitMQ_refuses_it()
    {
        const string url = "amqp://127.0.0.1:1";    // never used, since the host does not start
        Action<IServiceCollection>[] registrations =
        [
            services => services.AddIdemInboxRunner(Name, Reserves, (_, options) => options.Polling = false).FromRabbitMQ(url, "q"),
            services => services.AddIdemInboxRunner(Name, Reserves, (_, options) => options.Polling = false).ToRabbitMQ(url),
            services => services.AddIdemInboxRelay(Name, (_, options) => options.Polling = false).ToRabbitMQ(url),
        ];
        foreach (var register in registrations)
        {
            var builder = Host.CreateEmptyApplicationBuilder(null);
            register(builder.Services.AddSingleton(Server.Source));
            using var host = builder.Build();
            var error = Assert.Throws<InvalidOperationException>(() => host.Services.GetServices<IHostedService>());
            Assert.Contains("Polling = false", error.Message);
        }
    }
}

// A runner that takes webhooks and publishes to a real broker: with ToRabbitMQ() if it polls, and
// otherwise with examples/dotnet/ConfirmedPublisher.cs.
using System.Net;
using System.Net.Sockets;
using IdemInbox;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Hosting;
using RabbitMQ.Client;

namespace Packages;

public class RabbitWithoutQueueTests(PortableEdition edition) : RunnerBase(edition)
{
    readonly string url = TestQueue.Url;
    readonly List<string> sent = [];

    [Fact]
    public async Task A_runner_publishes_without_a_queue_of_its_own()
    {
        await using var events = await TestQueue.CreateAsync();
        var builder = Host.CreateEmptyApplicationBuilder(null);
        builder.Services.AddSingleton(Server.Source).AddIdemInboxRunner(Name, SendsTo(events)).ToRabbitMQ(url);
        using var host = builder.Build();
        await host.StartAsync();
        var runner = host.Services.GetRequiredKeyedService<InboxRunner>(Name);
        await runner.ReceiveAsync(Order(1));
        await Wait.UntilAsync(async () => runner.OutboxMetrics.Publishing.Succeeded == 1);
        await host.StopAsync();
        Assert.Equal(sent, await TakeIdsAsync(events));
    }

    [Fact]
    public async Task The_recipe_needs_a_queue_and_replaces_a_connection_that_a_freeze_has_silenced()
    {
        await using var events = await TestQueue.CreateAsync();
        await events.DeleteAsync();
        using var proxy = new Proxy(new(url));
        using var rabbit = new ConfirmedPublisher(proxy.Url);
        var runner = Runner(SendsTo(events), options => (options.Polling, options.Publisher) = (false, rabbit.PublishAsync));
        await runner.HandleAsync(Order(1));
        Assert.Equal(new(Succeeded: 0, Failed: 1), runner.OutboxMetrics.Publishing);

        await events.DeclareAsync();
        await Ask("SELECT idem_age('2 hours')");
        Assert.True(await runner.RunDueAsync(TimeSpan.FromHours(1)));
        proxy.SilenceConnections();
        await Task.Delay(TimeSpan.FromSeconds(5.5));    // the freeze
        await runner.HandleAsync(Order(2));
        Assert.Equal(new(Succeeded: 2, Failed: 1), runner.OutboxMetrics.Publishing);
        Assert.Equal(sent, await TakeIdsAsync(events));
    }

    static async Task<List<string>> TakeIdsAsync(TestQueue queue)
    {
        await using var connection = await TestQueue.Broker.CreateConnectionAsync();
        await using var channel = await connection.CreateChannelAsync();
        var ids = new List<string>();
        while (await channel.BasicGetAsync(queue.Name, autoAck: true) is { BasicProperties: var properties })
        {
            Assert.Equal((true, "paid"), (properties.Persistent, properties.Type));
            Assert.Equal("v"u8.ToArray(), properties.Headers!["h"]);
            ids.Add(properties.MessageId!);
        }
        return ids;
    }

    InboxHandler SendsTo(TestQueue queue) => async (work, token) => sent.Add(
        $"{await work.Outbox.SendTextAsync(queue.Name, "", """{"h": "v"}""", new InboxProperties { Type = "paid" }, token)}");

    sealed class Proxy : IDisposable
    {
        readonly TcpListener listener = new(IPAddress.Loopback, 0);
        readonly TaskCompletionSource disposed = new();
        readonly Uri broker;
        CancellationTokenSource forwarding = new();

        public Proxy(Uri broker)
        {
            this.broker = broker;
            listener.Start();
            _ = AcceptAsync();
        }

        public string Url =>
            new UriBuilder(broker) { Host = "127.0.0.1", Port = ((IPEndPoint)listener.LocalEndpoint).Port }.Uri.AbsoluteUri;

        // They stay open, as behind a gateway that has forgotten them.
        public void SilenceConnections() => Interlocked.Exchange(ref forwarding, new()).Cancel();

        public void Dispose()
        {
            listener.Dispose();
            forwarding.Cancel();
            forwarding.Dispose();
            disposed.SetResult();
        }

        async Task AcceptAsync()
        {
            while (true)
                _ = ForwardAsync(await listener.AcceptTcpClientAsync(), forwarding.Token);
        }

        async Task ForwardAsync(TcpClient accepted, CancellationToken silence)
        {
            using TcpClient client = accepted, server = new(broker.Host, broker.Port < 0 ? 5672 : broker.Port);
            await Task.WhenAny(
                client.GetStream().CopyToAsync(server.GetStream(), silence),
                server.GetStream().CopyToAsync(client.GetStream(), silence));
            if (silence.IsCancellationRequested)
                await disposed.Task;
        }
    }
}

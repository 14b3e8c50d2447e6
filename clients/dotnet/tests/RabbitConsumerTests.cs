// IdemInbox.RabbitMQ on a real broker. test_nuget_packages.py has it killed and terminated.
using System.Collections.Concurrent;
using System.Text;
using IdemInbox;
using RabbitMQ.Client;

namespace Packages;

public class RabbitConsumerTests(ExtensionEdition edition) : RunnerBase(edition)
{
    readonly string url = TestQueue.Url;

    readonly CancellationTokenSource stopping = new();

    Task Consume(TestQueue queue, InboxHandler handler) =>
        RabbitConsumer.RunAsync(url, queue.Name, handler, new()
        {
            Database = Server.Source,
            Consumer = Name,
            Slots = 2,
            Interval = TimeSpan.FromMilliseconds(20),
        }, stopping.Token);

    [Fact]
    public async Task A_stream_without_Reread_ends_the_consumer()
    {
        await using var stream = await TestQueue.CreateAsync();
        await stream.BecomeStreamAsync();
        var running = Consume(stream, Reserves);
        await Wait.UntilAsync(async () =>
        {
            await stream.PublishAsync("1");     // a subscription begins at the stream's end
            return running.IsCompleted;
        });
        Assert.Contains("Set the option Reread", (await Assert.ThrowsAnyAsync<InvalidOperationException>(() => running)).Message);
        Assert.Equal("", await Orders());
    }

    [Fact]
    public async Task A_message_that_was_copied_from_a_stream_is_processed()
    {
        await using var queue = await TestQueue.CreateAsync();
        for (var order = 1; order <= 2; order++)
            await queue.PublishAsync($"{order}", headers: new() { ["x-stream-offset"] = 7L });
        var running = Consume(queue, Reserves);
        await UntilOrders(2);
        await stopping.CancelAsync();
        await running;
    }

    [Fact]
    public async Task Failures_are_stored_and_acknowledged_and_a_deleted_queue_is_awaited()
    {
        await using var queue = await TestQueue.CreateAsync();
        var (broken, tenants) = (true, new ConcurrentBag<object?>());
        var running = Consume(queue, (work, token) =>
        {
            if (work.Message.Headers.TryGetValue("tenant", out var tenant))
                tenants.Add(tenant);
            return tenant != null && broken ? throw new IOException() : Reserves(work, token);
        });
        for (var order = 0; order < 10; order++)
            await queue.PublishAsync($"{order}", headers: new() { ["tenant"] = "acme" });
        await queue.PublishAsync(null);
        await queue.PublishAsync("10");
        await UntilOrders(1);
        await Until("SELECT count(*) = 11 FROM idem_attention WHERE consumer = $consumer");

        await queue.DeleteAsync();
        await queue.DeclareAsync();
        await queue.PublishAsync("11");
        broken = false;
        await Ask("SELECT idem_replay($consumer)");
        await UntilOrders(12);
        await stopping.CancelAsync();
        await running;
        Assert.Equal(Enumerable.Repeat("acme", 20), tenants);
        Assert.Equal((0u, 0u, 0u), await queue.CountAsync());
    }

    [Fact]
    public async Task Shutdown_acknowledges_what_finishes_and_leaves_the_rest()
    {
        await using var queue = await TestQueue.CreateAsync();
        for (var order = 0; order < 10; order++)
            await queue.PublishAsync($"{order}");
        var started = 0;
        var running = Consume(queue, async (work, token) =>
        {
            Interlocked.Increment(ref started);
            await Gate.Task;
            await Reserves(work, token);
        });
        await Wait.UntilAsync(async () => started == 2 && await queue.CountAsync() == (6, 0, 0));
        await stopping.CancelAsync();
        Gate.SetResult();
        await running;
        await UntilOrders(started);
        await Wait.UntilAsync(async () => await queue.CountAsync() == (10 - started, 0, 0));
    }

    [Fact]
    public async Task What_is_sent_waits_for_its_queue_and_what_the_broker_refuses_is_parked()
    {
        await using var queue = await TestQueue.CreateAsync();
        await using var events = await TestQueue.CreateAsync();
        await events.DeleteAsync();
        var running = Consume(queue, (work, token) => work.Message.Id switch
        {
            "long key" => work.Outbox.SendTextAsync(new('x', 256), "", null, token),
            "bad header" => work.Outbox.SendTextAsync(queue.Name, "", """{"CC": 1}""", token),
            _ => work.Outbox.SendTextAsync(events.Name, "reserved", """{"h": "v"}""", token),
        });
        foreach (var id in new[] { "long key", "bad header", "good" })
            await queue.PublishAsync(id);
        await Until("""
            SELECT count(error) = 3 FROM idem_outbox JOIN idem_consumer USING (consumer_id)
            WHERE name = $consumer
            """);
        await events.DeclareAsync();
        await Ask("SELECT idem_age('2 hours')");

        await using var connection = await TestQueue.Broker.CreateConnectionAsync();
        await using var channel = await connection.CreateChannelAsync();
        BasicGetResult? sent = null;
        await Wait.UntilAsync(async () => (sent = await channel.BasicGetAsync(events.Name, autoAck: true)) != null);
        await Wait.UntilAsync(async () => await States() is "parked parked");
        await stopping.CancelAsync();
        await running;
        Assert.Equal(("reserved", true),
            (Encoding.UTF8.GetString(sent!.Body.Span), sent.BasicProperties.Persistent));
        Assert.Equal("v"u8.ToArray(), sent.BasicProperties.Headers!["h"]);
        Assert.True(Guid.TryParse(sent.BasicProperties.MessageId, out _));
    }

    [Fact]
    public async Task Mistakes_are_refused_without_quoting_the_password()
    {
        var error = await Assert.ThrowsAsync<ArgumentException>(
            () => RabbitConsumer.RunAsync(
                url.Replace("amqp", "http"), "q", Reserves, new() { Database = Server.Source }));
        Assert.DoesNotContain("guest", error.Message);
        await Assert.ThrowsAsync<ArgumentException>(
            () => RabbitConsumer.RunAsync(
                url + "?heartbeat=soon", "q", Reserves, new() { Database = Server.Source }));
        await Assert.ThrowsAsync<InvalidOperationException>(
            () => RabbitConsumer.RunAsync(
                url, "q", Reserves, new() { Database = Server.Source, Schema = "public" }));
    }
}

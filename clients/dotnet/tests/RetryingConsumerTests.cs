// RetryingConsumer.cs on RabbitMQ. test_outage.py has it killed and its downstream service away.
using System.Text;
using Bookstore;
using IdemInbox;
using RabbitMQ.Client;

namespace Packages;

public class RetryingConsumerTests(Database test)
{
    [Fact]
    public async Task A_dead_letter_comes_back_and_what_it_sends_waits_for_its_queue()
    {
        await using var queue = await TestQueue.CreateAsync();
        await using var events = await TestQueue.CreateAsync();
        await events.DeleteAsync();
        await queue.PublishAsync("1", "order", new() { ["key"] = new byte[] { 0, 255 } });
        var broken = true;
        var running = RetryingConsumer.RunAsync(test.Source, TestQueue.Broker, queue.Name,
            (work, cancellation) => broken ? throw new InvalidMessageException()
                : work.Outbox.SendAsync(events.Name, work.Message.Body, InboxHeaders.ToJson(work.Message.Headers), cancellation),
            options => (options.Interval, options.SweepAfter) = (TimeSpan.FromMilliseconds(20), TimeSpan.Zero));

        await Wait.UntilAsync(() => test.AskAsync<bool>("SELECT count(*) = 1 FROM idem_attention WHERE consumer = $1", queue.Name));
        broken = false;
        await test.AskAsync<long>("SELECT idem_replay($1)", queue.Name);
        await Wait.UntilAsync(() => test.AskAsync<bool>(
            "SELECT count(error) = 1 FROM idem_outbox WHERE destination = $1", events.Name));
        await events.DeclareAsync();

        await using var connection = await TestQueue.Broker.CreateConnectionAsync();
        await using var channel = await connection.CreateChannelAsync();
        BasicGetResult? sent = null;
        await Wait.UntilAsync(async () => (sent = await channel.BasicGetAsync(events.Name, autoAck: true)) != null);
        Assert.Equal("order", Encoding.UTF8.GetString(sent!.Body.Span));
        Assert.Equal(new byte[] { 0, 255 }, sent.BasicProperties.Headers!["key"]);

        await queue.DeleteAsync();
        await Assert.ThrowsAsync<IOException>(() => running.WaitAsync(TimeSpan.FromMinutes(3)));
    }
}

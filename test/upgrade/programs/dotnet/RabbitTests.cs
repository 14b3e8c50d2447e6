using System.Collections.Concurrent;
using System.Net.Security;
using System.Text;
using RabbitMQ.Client;

namespace Programs;

public sealed class RabbitTests : ProgramBase, IAsyncLifetime
{
    static readonly string Url = Variable("AMQP_URL");

    readonly ConcurrentQueue<ConsumedMessage> handled = [];
    IConnection connection = null!;
    IChannel channel = null!;

    string Replies => Name + ".replies";

    public async ValueTask InitializeAsync()
    {
        connection = await new ConnectionFactory { Uri = new(Url) }.CreateConnectionAsync();
        channel = await connection.CreateChannelAsync();
        await channel.QueueDeclareAsync(Name, durable: true, exclusive: false, autoDelete: false);
        await channel.QueueDeclareAsync(Replies);
        var properties = new BasicProperties
        {
            MessageId = "1",
            Type = "order",
            CorrelationId = "7",
            Headers = new Dictionary<string, object?> { ["text"] = "é", ["count"] = 2, ["at"] = new AmqpTimestamp(9) },
        };
        await channel.BasicPublishAsync("", Name, mandatory: true, properties, "order"u8.ToArray());
    }

    public override async ValueTask DisposeAsync()
    {
        await channel.QueueDeleteAsync(Name);
        await connection.DisposeAsync();
        await base.DisposeAsync();
    }

    [Fact]
    public async Task Every_try_sees_only_the_senders_headers()
    {
        await ConsumeAsync(Url, tries: 2, handler: (work, _) =>
            work.TryNumber == 1 ? throw new RetryLaterException { After = TimeSpan.Zero } : Task.CompletedTask);
        var expected = new Dictionary<string, object?> { ["text"] = "é", ["count"] = 2, ["at"] = 9L };
        Assert.Equal([expected, expected], handled.Select(message => message.Headers));
        var line = Assert.Single(Log.With("has subscribed"));
        Assert.Equal(("IdemInbox.InboxRunner", Name), (line.Category, line.Fields["Queue"]));
    }

    [Fact]
    public async Task An_outgoing_message_has_only_its_id_and_its_headers()
    {
        var id = Guid.Empty;
        await ConsumeAsync(Url, handler: async (work, cancellation) =>
            id = await work.Outbox.SendTextAsync(Replies, "paid", """{"count": 2}""", cancellation));
        var reply = (await channel.BasicGetAsync(Replies, autoAck: true))!;
        var sent = reply.BasicProperties;
        Assert.Equal(($"{id}", true, "paid"), (sent.MessageId, sent.Persistent, Encoding.UTF8.GetString(reply.Body.Span)));
        Assert.Equal((null, null, null, false), (sent.Type, sent.CorrelationId, sent.ContentType, sent.IsTimestampPresent()));
        Assert.Equal([new("count", 2L)], sent.Headers!.Where(header => header.Key != Constants.PublishSequenceNumberHeader));
    }

    [Theory]
    [InlineData(false)]
    [InlineData(true)]
    public async Task RunAsync_returns_when_cancelled_and_leaves_a_given_pool_open(bool givesPool)
    {
        using var stop = new CancellationTokenSource(TimeToWait);
        await RabbitConsumer.RunAsync(
            Url, Name, (_, _) => stop.CancelAsync(), new() { Database = givesPool ? Source : null }, stop.Token);
        Assert.Equal(1L, await SqlAsync("SELECT count(*) FROM idem_status('1'::text, $1)", Name));
    }

    [Fact]
    public void The_callback_sees_the_settings_of_the_URL()
    {
        var seen = new List<(string, string?, double)>();
        using var host = BuildHost(services => services.AddIdemInboxRunner(Name, DoNothing).FromRabbitMQ(
            "amqps://localhost?heartbeat=7", Name, configure: broker =>
                seen.Add((broker.Ssl.ServerName, broker.ClientProvidedName, broker.RequestedHeartbeat.TotalSeconds))));
        Assert.Equal([("localhost", Name, 7)], seen);
    }

    // The address is a tunnel to the URL's host, or else the URL's host is a placeholder.
    [Theory]
    [InlineData("localhost")]
    [InlineData("127.0.0.1")]
    public async Task With_another_HostName_the_certificate_may_be_for(string certified)
    {
        using var proxy = new TlsProxy(new(Url), certified);
        await ConsumeAsync(proxy.UrlAs("localhost"), broker =>
        {
            broker.HostName = "127.0.0.1";
            broker.Ssl.AcceptablePolicyErrors |= SslPolicyErrors.RemoteCertificateChainErrors;
        });
        Assert.Single(handled);
        // A consumer that sends nothing has one connection.
        Assert.Equal(["localhost"], proxy.RequestedNames);
    }

    [Theory]
    [InlineData("callback")]
    [InlineData("name")]
    [InlineData("options")]
    public async Task A_certificate_for_another_name_is_accepted_by_the_programs_own(string setting)
    {
        using var proxy = new TlsProxy(new(Url), "broker.test");
        await ConsumeAsync(proxy.UrlAs("127.0.0.1"), broker =>
        {
            if (setting == "callback")
                broker.Ssl.CertificateValidationCallback = (_, certificate, _, _) => proxy.Certificate.Equals(certificate);
            else if (setting == "name")
                broker.Ssl.ServerName = "broker.test";
            else
                broker.Ssl = new("broker.test", enabled: true);
            broker.Ssl.AcceptablePolicyErrors = SslPolicyErrors.RemoteCertificateChainErrors;
        });
        Assert.Single(handled);
    }

    [Theory]
    [InlineData("broker.test", "localhost")]
    [InlineData("127.0.0.1", "broker.test")]
    public async Task A_strict_program_refuses_another_name(string certified, string expected)
    {
        using var proxy = new TlsProxy(new(Url), certified);
        await ConsumeAsync(proxy.UrlAs("localhost"), broker =>
        {
            (broker.HostName, broker.Ssl.ServerName) = ("127.0.0.1", expected);
            broker.Ssl.AcceptablePolicyErrors = SslPolicyErrors.RemoteCertificateChainErrors;
        });
        Assert.Empty(handled);
        Assert.Contains("certificate", Log.Problems.First().Text);
    }

    // Runs a host until it has made that many tries, or complains of the broker.
    async Task ConsumeAsync(
        string url, Action<ConnectionFactory>? configure = null, InboxHandler? handler = null, int tries = 1)
    {
        using var host = BuildHost(services => services.AddIdemInboxRunner(Name, (work, cancellation) =>
        {
            handled.Enqueue(work.Message);
            return (handler ?? DoNothing)(work, cancellation);
        }, (_, options) => options.Grace = TimeToWait).FromRabbitMQ(url, Name, configure: configure));
        await host.StartAsync();
        await UntilAsync(() => handled.Count >= tries || Log.With("waiting for the broker").Length > 0);
        await host.StopAsync();
    }
}

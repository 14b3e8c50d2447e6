using System.Globalization;
using System.Net.Security;
using System.Security.Authentication;
using System.Security.Cryptography.X509Certificates;
using System.Text.RegularExpressions;
using System.Web;
using RabbitMQ.Client;

namespace IdemInbox;

// The connection settings that a broker's URL stands for.
internal static partial class BrokerConnection
{
    // The client drops the connection at a larger message, and accepts no higher limit than this.
    private const uint LargestMessage = 128 << 20;

    private const string BadUrl = "The URL must be valid, and begin with amqp:// or amqps://. " +
        "Percent-encode special characters in the password, as in %2F for a slash.";

    public static ConnectionFactory FromUrl(
        string url, string clientName, Action<ConnectionFactory>? configure)
    {
        // The error must not quote the URL, which has a password.
        if (!Uri.TryCreate(url, UriKind.Absolute, out var uri)
            || uri.Scheme is not ("amqp" or "amqps") || SplitPassword().IsMatch(url))
            throw new ArgumentException(BadUrl, nameof(url));
        var broker = new ConnectionFactory { MaxInboundMessageBodySize = LargestMessage, ClientProvidedName = clientName };
        try
        {
            broker.Uri = uri;
        }
        catch (ArgumentException)   // which quotes the password
        {
            throw new ArgumentException(BadUrl, nameof(url));
        }
        // The client ignores the query, unlike pika and amqplib. The heartbeat decides how long a
        // frozen process keeps its prefetched messages.
        if (HttpUtility.ParseQueryString(uri.Query)["heartbeat"] is { } heartbeat)
            broker.RequestedHeartbeat =
                ushort.TryParse(heartbeat, CultureInfo.InvariantCulture, out var seconds)
                    ? TimeSpan.FromSeconds(seconds)
                    : throw new ArgumentException(
                        "The URL's heartbeat must be 0 to 65535 seconds.", nameof(url));

        // Given a URL, the client accepts a certificate for any other host.
        broker.Ssl.AcceptablePolicyErrors = SslPolicyErrors.None;
        var hostOfUrl = broker.HostName;
        configure?.Invoke(broker);
        if (string.IsNullOrEmpty(broker.Ssl.ServerName))
            broker.Ssl.ServerName = broker.HostName;
        // A HostName from the callback is either a tunnel to the URL's host or its replacement, so
        // the certificate may be for either, unless the callback has chosen a ServerName too.
        var otherName = broker.HostName != hostOfUrl && broker.Ssl.ServerName == hostOfUrl ? broker.HostName : null;
        broker.Ssl.CertificateValidationCallback ??= (_, certificate, _, errors) =>
            Verify(broker.Ssl, otherName, certificate as X509Certificate2, errors);
        // The client's own recovery would subscribe again while the database is away.
        broker.AutomaticRecoveryEnabled = false;
        // More would hand deliveries over out of order. The runner's slots run them concurrently.
        broker.ConsumerDispatchConcurrency = 1;
        return broker;
    }

    // The client has no limit for the broker's greeting, so it would wait for ever at a load
    // balancer that accepts the connection and then stays silent.
    public static async Task<IConnection> ConnectAsync(this ConnectionFactory broker, CancellationToken cancellation)
    {
        using var limit = CancellationTokenSource.CreateLinkedTokenSource(cancellation);
        if (broker.RequestedConnectionTimeout > TimeSpan.Zero && broker.HandshakeContinuationTimeout > TimeSpan.Zero)
            limit.CancelAfter(broker.RequestedConnectionTimeout + broker.HandshakeContinuationTimeout);
        try
        {
            return await broker.CreateConnectionAsync(limit.Token).WaitAsync(limit.Token);
        }
        catch (Exception) when (limit.IsCancellationRequested && !cancellation.IsCancellationRequested)
        {
            throw new TimeoutException("RabbitMQ has not answered the attempt to connect.");
        }
    }

    // Neither throws nor waits long for a broker that does not answer.
    public static Task DiscardAsync(this IConnection connection) =>
        connection.DisposeAsync().AsTask().EndsWithinAsync(TimeSpan.FromSeconds(2));

    // In amqp://app:7/rest@host, the beginning of a password would be taken for a port, and logged.
    [GeneratedRegex(@"^amqps?://[^/?#@]*:\d{0,2}[/?#].*@")]
    private static partial Regex SplitPassword();

    // The client's own check knows only one name, and its error does not say what is wrong.
    private static bool Verify(
        SslOption tls, string? otherName, X509Certificate2? certificate, SslPolicyErrors errors)
    {
        if (otherName != null && certificate?.MatchesHostname(otherName) == true)
            errors &= ~SslPolicyErrors.RemoteCertificateNameMismatch;
        if ((errors & ~tls.AcceptablePolicyErrors) != SslPolicyErrors.None)
            throw new AuthenticationException(
                $"The broker's certificate is not valid for {tls.ServerName}: {errors}.");
        return true;
    }
}

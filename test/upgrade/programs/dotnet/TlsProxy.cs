using System.Collections.Concurrent;
using System.Net;
using System.Net.Security;
using System.Net.Sockets;
using System.Security.Cryptography;
using System.Security.Cryptography.X509Certificates;

namespace Programs;

// Offers the broker over TLS, with a self-signed certificate for one name or address.
sealed class TlsProxy : IDisposable
{
    readonly TcpListener listener = new(IPAddress.Loopback, 0);
    readonly Uri broker;

    public TlsProxy(Uri broker, string certified)
    {
        this.broker = broker;
        var names = new SubjectAlternativeNameBuilder();
        if (IPAddress.TryParse(certified, out var address))
            names.AddIpAddress(address);
        else
            names.AddDnsName(certified);
        using var key = ECDsa.Create(ECCurve.NamedCurves.nistP256);
        var request = new CertificateRequest("CN=proxy", key, HashAlgorithmName.SHA256);
        request.CertificateExtensions.Add(names.Build());
        Certificate = request.CreateSelfSigned(DateTimeOffset.UtcNow.AddDays(-1), DateTimeOffset.UtcNow.AddDays(1));
        listener.Start();
        _ = AcceptAsync();
    }

    public X509Certificate2 Certificate { get; }

    // The server name that each connection has indicated.
    public ConcurrentQueue<string> RequestedNames { get; } = [];

    public string UrlAs(string host) =>
        new UriBuilder(broker) { Scheme = "amqps", Host = host, Port = ((IPEndPoint)listener.LocalEndpoint).Port }.ToString();

    public void Dispose() => listener.Dispose();

    async Task AcceptAsync()
    {
        while (true)
            _ = ForwardAsync(await listener.AcceptSocketAsync());
    }

    async Task ForwardAsync(Socket socket)
    {
        await using var client = new SslStream(new NetworkStream(socket, ownsSocket: true));
        await client.AuthenticateAsServerAsync(Certificate);
        RequestedNames.Enqueue(client.TargetHostName);
        using var server = new TcpClient(broker.Host, broker.Port);
        await Task.WhenAny(client.CopyToAsync(server.GetStream()), server.GetStream().CopyToAsync(client));
    }
}

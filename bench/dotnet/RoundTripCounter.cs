using System.Net;
using System.Net.Sockets;
using Npgsql;

// A relay to the server's Unix socket. It counts the requests that follow an answer.
sealed class RoundTripCounter : IDisposable
{
    readonly TcpListener listener = new(IPAddress.Loopback, 0);
    int count;

    public RoundTripCounter(string connectionString)
    {
        listener.Start();
        var settings = new NpgsqlConnectionStringBuilder(connectionString);
        _ = AcceptAsync(new($"{settings.Host}/.s.PGSQL.{settings.Port}"));
        (settings.Host, settings.Port) = ("127.0.0.1", ((IPEndPoint)listener.LocalEndpoint).Port);
        ConnectionString = settings.ConnectionString;
    }

    public string ConnectionString { get; }

    public int Count => Volatile.Read(ref count);

    public void Dispose() => listener.Dispose();

    static async Task CopyAsync(Socket from, Socket to, Action received)
    {
        using (to)
        {
            var buffer = new byte[1 << 16];
            while (await from.ReceiveAsync(buffer) is > 0 and var length)
            {
                received();
                await to.SendAsync(buffer.AsMemory(0, length));
            }
        }
    }

    async Task AcceptAsync(UnixDomainSocketEndPoint address)
    {
        while (true)
        {
            var client = await listener.AcceptSocketAsync();
            client.NoDelay = true;
            var server =
                new Socket(AddressFamily.Unix, SocketType.Stream, ProtocolType.Unspecified);
            await server.ConnectAsync(address);
            var answered = 1;
            _ = CopyAsync(server, client, () => Volatile.Write(ref answered, 1));
            _ = CopyAsync(client, server,
                () => Interlocked.Add(ref count, Interlocked.Exchange(ref answered, 0)));
        }
    }
}

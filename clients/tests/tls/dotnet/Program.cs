// As examples/csharp/consumer.cs, but CONFIGURE chooses a change to the broker's settings.
using System.Net.Security;
using IdemInbox;
using Npgsql;
using RabbitMQ.Client;

var (url, queue) = (Environment.GetEnvironmentVariable("AMQP_URL")!, args[0]);
Action<ConnectionFactory>? configure = Environment.GetEnvironmentVariable("CONFIGURE") switch
{
    "ServerName" => broker => broker.Ssl.ServerName = "localhost",
    "HostName" => broker => broker.HostName = "localhost",
    "AcceptablePolicyErrors" => broker =>
        broker.Ssl.AcceptablePolicyErrors = SslPolicyErrors.RemoteCertificateNameMismatch,
    _ => null,
};
await RabbitConsumer.RunAsync(url, queue, async (work, cancellation) =>
{
    await using var insert = new NpgsqlCommand(
        "INSERT INTO reservation VALUES ($1)", work.Connection);
    insert.Parameters.AddWithValue(queue);
    await insert.ExecuteNonQueryAsync(cancellation);
}, new() { ConfigureBroker = configure });

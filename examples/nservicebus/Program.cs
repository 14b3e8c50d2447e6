// An NServiceBus endpoint on the learning transport, whose queues are folders in DIRECTORY. NPGSQL names the server.
//
//     dotnet run inbox|outbox|none DIRECTORY
//
// "outbox" and "none" are for comparison. "outbox" needs the table Sales_OutboxData; see test/examples/manual/other-inboxes.sql.
using IdemInbox;
using Npgsql;
using NpgsqlTypes;
using NServiceBus;
using NServiceBus.Logging;
using NServiceBus.Persistence.Sql;

if (args is not [("inbox" or "outbox" or "none") and var mode, var directory])
    throw new ArgumentException("usage: Sales inbox|outbox|none DIRECTORY");
LogManager.Use<DefaultFactory>().Directory(Directory.CreateDirectory(directory).FullName);
var database = NpgsqlDataSource.Create(Environment.GetEnvironmentVariable("NPGSQL") ?? "Host=localhost;Username=postgres");

var endpoint = new EndpointConfiguration("Sales");
endpoint.SetDiagnosticsPath(directory);
var transport = endpoint.UseTransport<LearningTransport>().Transactions(TransportTransactionMode.ReceiveOnly);
transport.StorageDirectory(directory);
transport.NoPayloadSizeRestriction();   // or a large message could not move to the error queue
endpoint.Recoverability().AddUnrecoverableException<InvalidDataException>()
    .Delayed(retries => retries.NumberOfRetries(1).TimeIncrease(TimeSpan.FromSeconds(1)));
var persistence = endpoint.UsePersistence<SqlPersistence>();
persistence.ConnectionBuilder(database.CreateConnection);
persistence.SqlDialect<SqlDialect.PostgreSql>()
    .JsonBParameterModifier(parameter => ((NpgsqlParameter)parameter).NpgsqlDbType = NpgsqlDbType.Jsonb);

if (mode == "inbox")
{
    // An application knows where its inbox is. This example has to run in any database.
    await using var schema = database.CreateCommand("""
        SELECT nspname FROM pg_proc JOIN pg_namespace n ON n.oid = pronamespace
        WHERE proname = 'idem_version' AND to_regprocedure('idem_version()') IS NULL
        """);
    endpoint.UseIdemInbox(database, (string?)await schema.ExecuteScalarAsync());
}
if (mode == "outbox")
    endpoint.EnableOutbox();

await Endpoint.Start(endpoint);
await Task.Delay(Timeout.Infinite);

// Wolverine with its durable inbox.
using Microsoft.Extensions.Hosting;
using Wolverine;
using Wolverine.Postgresql;
using Wolverine.RabbitMQ;

static class WolverineInbox
{
    public const string Queue = "wolverine.v1";

    public static Task RunAsync() =>
        Host.CreateDefaultBuilder().UseWolverine(options =>
        {
            options.PersistMessagesWithPostgresql(Servers.Database, "wolverine");
            options.UseRabbitMq(Servers.Broker);
            options.ListenToRabbitQueue(Queue).UseDurableInbox().DefaultIncomingMessage<Event>();
        }).RunConsoleAsync();
}

public class EventHandler
{
    public static Task Handle(Event message) => message.Data.ReserveAsync(WolverineInbox.Queue);
}

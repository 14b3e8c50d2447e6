// A user's trimmed consumer. Only dependency injection calls the constructors of its handler and effect.
using IdemInbox;
using Npgsql;

var builder = Host.CreateApplicationBuilder();
builder.Services.AddSingleton(new NpgsqlSlimDataSourceBuilder(builder.Configuration["NPGSQL"]).EnableArrays().Build());
builder.Services.AddIdemInboxRunner<Reserving>("nuget-trimmed").AddEffect<Mailing>("email")
    .FromRabbitMQ(builder.Configuration["AMQP_URL"]!, "nuget-trimmed");
await builder.Build().RunAsync();

// The first try fails, so that the message is also stored and read back.
internal sealed class Reserving : IInboxHandler
{
    public async Task HandleAsync(InboxWork work, CancellationToken cancellation)
    {
        if (work.TryNumber == 1)
            throw new RetryLaterException();
        await using var insert = new NpgsqlCommand(
            "INSERT INTO reservation VALUES ('nuget-trimmed', $1::int, 'Dune', 2)", work.Connection);
        insert.Parameters.AddWithValue(work.Message.Id);
        await insert.ExecuteNonQueryAsync(cancellation);
        await work.Outbox.SendTextAsync("email", "reserved", null, cancellation);
    }
}

internal sealed class Mailing : IInboxEffect
{
    public Task PerformAsync(UnsentMessage message, CancellationToken cancellation) =>
        Console.Out.WriteLineAsync($"mailed {message.IncomingId}");
}

using IdemInbox;
using Microsoft.Extensions.DependencyInjection;
using Npgsql;

namespace Packages;

// The base of tests that run on both editions. Each test has a consumer of its own.
public abstract class EditionTests(Edition edition)
{
    protected Edition Server => edition;

    protected string Name { get; } = $"test-{Guid.NewGuid()}";

    protected ServiceProvider Services => field ??= edition.AddTo(new ServiceCollection()).BuildServiceProvider();

    protected IdemInboxClient Client => Services.GetRequiredService<IdemInboxClient>();

    protected static Task Nothing(NpgsqlConnection connection) => Task.CompletedTask;

    protected Task Reserve(NpgsqlConnection connection, long order, string title = "Dune") =>
        new NpgsqlCommand(Edition.Insert(Name, order, title), connection).ExecuteNonQueryAsync();

    protected Task<string> Orders() => edition.OrdersAsync(Name);

    protected Task<object?> Attention() => edition.AskAsync(
        $"SELECT string_agg(message_id || ' ' || reason, ', ') FROM {Edition.Quoted}.idem_attention WHERE consumer = '{Name}'");
}

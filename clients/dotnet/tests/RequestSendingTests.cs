// Sending from the application's own transaction, and what the notes leave of the headers.
using System.Transactions;
using Bookstore;
using Dapper;
using IdemInbox;
using Microsoft.Extensions.DependencyInjection;
using Npgsql;

namespace Packages;

public class RequestSendingOnExtension(ExtensionEdition edition) : RequestSendingTests(edition);

public class RequestSendingOnPortable(PortableEdition edition) : RequestSendingTests(edition);

public abstract class RequestSendingTests(Edition edition) : RunnerBase(edition)
{
    [Fact]
    public async Task A_message_shares_the_fate_of_every_kind_of_transaction()
    {
        await using var services = Server.AddTo(new ServiceCollection(), retries: false).BuildServiceProvider();
        var context = services.GetRequiredService<BookstoreContext>();
        await using var connection = await Server.Source.OpenConnectionAsync();
        foreach (var commits in new[] { false, true })
        {
            await using (var transaction = await connection.BeginTransactionAsync())
            {
                await transaction.SendAsync(Name, "transaction", null);
                await (commits ? transaction.CommitAsync() : transaction.RollbackAsync());
            }
            await using (var transaction = await context.Database.BeginTransactionAsync())
            {
                await context.SendAsync(Name, "context", []);
                await (commits ? transaction.CommitAsync() : transaction.RollbackAsync());
            }
            using var scope = new TransactionScope(TransactionScopeAsyncFlowOption.Enabled);
            await context.SendAsync(Name, "scope", [1]);
            if (commits)
                scope.Complete();
        }
        Assert.Equal([("transaction", false), ("context", true), ("scope", true)],
            (await SweepAsync()).Select(message => (message.Destination, message.HasBody)));
    }

    [Fact]
    public async Task Outside_a_transaction_nothing_is_sent()
    {
        await using var connection = await Server.Source.OpenConnectionAsync();
        await using var ended = await connection.BeginTransactionAsync();
        await ended.SendAsync(Name, "out", []);    // so that the inbox is known
        await ended.RollbackAsync();
        Func<Task>[] sends =
        [
            () => ended.SendAsync(Name, "out", []),
            () => connection.SendAsync(Name, "out", []),
            () => Services.GetRequiredService<BookstoreContext>().SendAsync(Name, "out", []),
        ];
        foreach (var send in sends)
            Assert.Contains("needs an open transaction",
                (await Assert.ThrowsAsync<InvalidOperationException>(send)).Message);
        Assert.Empty(await SweepAsync());
    }

    [Fact]
    public async Task Only_a_pool_that_has_found_its_inbox_sends_beside_a_second_one()
    {
        await using var running = NpgsqlDataSource.Create($"{Server.Name};Pooling=false;Application Name={Name}");
        await using var later = NpgsqlDataSource.Create($"{Server.Name};Application Name=later {Name}");
        async Task SendAsync(NpgsqlDataSource source, string before)
        {
            await using var connection = await source.OpenConnectionAsync();
            await using var transaction = await connection.BeginTransactionAsync();
            await connection.ExecuteAsync(before);
            await connection.SendAsync(Name, "out", []);
            await connection.ExecuteAsync("DROP SCHEMA IF EXISTS later CASCADE");
            await transaction.CommitAsync();
        }

        const string Install = "CREATE SCHEMA later; SET LOCAL search_path = later; CREATE FUNCTION idem_version() RETURNS text RETURN ''";
        await SendAsync(running, "SELECT 1");
        await SendAsync(running, Install);
        var refusal = await Assert.ThrowsAsync<InvalidOperationException>(() => SendAsync(later, Install));
        Assert.Contains("set the option Schema", refusal.Message);
        Assert.Equal(2, (await SweepAsync()).Count);
    }

    [Fact]
    public async Task A_note_changes_no_header_and_cannot_be_forged()
    {
        const string Own = """ "a": "é\u0001", "n": 1.000000000000000000000000000000001}""";
        var properties = new InboxProperties { Type = "paid" };
        await Runner(async (work, token) =>
        {
            await work.Outbox.SendTextAsync("out", "", "{" + Own, properties, token);
            await work.Outbox.SendTextAsync("out", "", """{"\u0024idem_send": {"type": "x"},""" + Own, token);
            await work.Outbox.SendWithoutBodyAsync("out", null, properties, token);
        }).HandleAsync(Order(1));
        var headers = "{" + Own.TrimStart();
        Assert.Equal([(headers, "paid"), (headers, null), (null, "paid")],
            (await SweepAsync()).Select(message => (message.Headers, message.Properties.Type)));
    }

    [Fact]
    public async Task A_default_argument_is_the_token_and_records_compare_by_value()
    {
        var result = await Runner((work, _) => work.Outbox.SendAsync("out", "a"u8.ToArray(), null, default))
            .TryOnceAsync(Order(1));
        var sent = Assert.Single(result.Sent);
        Assert.Equal(new UnsentMessage(sent.Id, "out", sent.Body, null, "1"), sent);
        Assert.Equal(new InboxRunnerOptions(), new InboxRunnerOptions());
        await Assert.ThrowsAsync<PostgresException>(() => Runner(
            (work, token) => work.Outbox.SendTextAsync("out", "", "[\"$idem_\"]", token)).TryOnceAsync(Order(2)));
    }

    [Fact]
    public async Task An_InboxConsumer_retries_a_runners_letter_without_its_notes()
    {
        var runner = Runner(Throws(new IOException()));
        await runner.HandleAsync(new(1, [], [new("a", "b")]) { Key = "k", Properties = new() { Type = "paid" } });
        await runner.StopAsync();
        await Ask("SELECT idem_replay($consumer)");
        ConsumedMessage? seen = null;
        await Consumer(async (work, _) => seen = work.Message).RetryDueAsync();
        Assert.Equal(("a", "paid"), (Assert.Single(seen!.Headers).Key, seen.Properties.Type));
    }

    async Task<List<UnsentMessage>> SweepAsync()
    {
        var published = new List<UnsentMessage>();
        await Client.SweepAsync(Name, async (message, _) => published.Add(message), TimeSpan.Zero);
        return published;
    }
}

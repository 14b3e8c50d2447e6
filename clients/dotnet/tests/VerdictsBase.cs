using System.Collections.Concurrent;
using System.Text;
using IdemInbox;
using Microsoft.Extensions.Logging;
using Npgsql;

namespace Packages;

// The base of tests of InboxConsumer.
public abstract class VerdictsBase(Edition edition) : EditionTests(edition), ILogger
{
    protected ConcurrentQueue<(LogLevel Level, string Text, Exception? Error)> Logged { get; } = [];

    public IDisposable? BeginScope<TState>(TState state) where TState : notnull => null;

    public bool IsEnabled(LogLevel logLevel) => true;

    public void Log<TState>(LogLevel logLevel, EventId eventId, TState state, Exception? exception, Func<TState, Exception?, string> formatter) =>
        Logged.Enqueue((logLevel, formatter(state, exception), exception));

    protected static ConsumedMessage Message(string id, string body = "body") => new(id, Encoding.UTF8.GetBytes(body));

    protected static InboxHandler Throws(Exception error) => (_, _) => throw error;

    protected InboxConsumer Consumer(InboxHandler handler, Action<InboxConsumerOptions>? configure = null, NpgsqlDataSource? source = null)
    {
        var options = new InboxConsumerOptions { Schema = Edition.Schema, Pause = TimeSpan.Zero };
        configure?.Invoke(options);
        return new(source ?? Server.Source, Name, handler, this, options);
    }

    // With the inbox on the search path, and the consumer's name for $consumer.
    protected async Task<object?> Ask(string sql)
    {
        await using var connection = await Server.Source.OpenConnectionAsync();
        await using var transaction = await connection.BeginTransactionAsync();
        await new NpgsqlCommand($"SET LOCAL search_path = public, {Edition.Quoted}", connection)
            .ExecuteNonQueryAsync();
        var answer = await new NpgsqlCommand(sql.Replace("$consumer", $"'{Name}'"), connection)
            .ExecuteScalarAsync();
        await transaction.CommitAsync();
        return answer;
    }

    protected Task<object?> States() =>
        Ask("SELECT coalesce(string_agg(state, ' ' ORDER BY message_id), '') FROM idem_attention WHERE consumer = $consumer");
}

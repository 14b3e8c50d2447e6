using System.Diagnostics.CodeAnalysis;
using RabbitMQ.Client;
using RabbitMQ.Client.Exceptions;

namespace IdemInbox;

// The channels on which one connection publishes. The client matches confirmations and returns.
//
// Each exchange has a channel with many messages in flight. The broker refuses a message by closing
// that channel, and does not say which one it means. So the unconfirmed ones are sent again, one at
// a time, on another channel:
//
//     shared   a b C d    a is confirmed, and then C closes the channel
//     singly   b, C, d    only C fails; b may now have arrived twice
//
// A routing key that the broker has forbidden then goes singly, until one of its messages succeeds.
//
// A closed channel is not disposed of, because that would strand the publishes that wait for its lock.
[SuppressMessage("Design", "CA1001", Justification = "The semaphore has no wait handle, and may have waiters.")]
internal sealed class PublishingChannels(IConnection connection)
{
    // Further exchanges use the default exchange's channel, so a low channel_max is enough.
    private const int MostShared = 8;

    private const int MostForbidden = 1000;

    // Before version 4.2, RabbitMQ delivers a mandatory message to such a name, and also returns it.
    private const string DirectReply = "amq.rabbitmq.reply-to.";

    private readonly Dictionary<string, Task<IChannel>> shared = [];
    private readonly OrderedDictionary<(string Exchange, string RoutingKey), bool> forbidden = [];
    private readonly SemaphoreSlim turn = new(1);
    private Task<IChannel>? single;

    public async Task PublishAsync(
        string exchange, UnsentMessage message, BasicProperties properties, bool singly,
        CancellationToken cancellation)
    {
        var isReply = exchange == "" && message.Destination.StartsWith(DirectReply, StringComparison.Ordinal);
        var route = (exchange, message.Destination);
        if ((singly || IsForbidden(route)) && await TrySendSinglyAsync(isSuspect: singly))
            return;
        try
        {
            await SendAsync(SharedChannel(exchange));
        }
        catch (OperationInterruptedException closed) when (connection.IsOpen && !IsMissing(exchange, closed))
        {
            await TrySendSinglyAsync(isSuspect: true);
        }

        // False if the message has waited only because of its route, and that is now allowed.
        async Task<bool> TrySendSinglyAsync(bool isSuspect)
        {
            await turn.WaitAsync(cancellation);
            try
            {
                if (!isSuspect && !IsForbidden(route))
                    return false;
                await SendAloneAsync();
                return true;
            }
            finally
            {
                turn.Release();
            }
        }

        async Task SendAloneAsync()
        {
            var channel = single = single != null && IsUsable(single) ? single : OpenAsync();
            try
            {
                await SendAsync(channel);
                Allow(route);
            }
            catch (PublishException)    // it was permitted, but no queue has taken it
            {
                Allow(route);
                throw;
            }
            catch (OperationInterruptedException closed) when (closed.ShutdownReason?.ReplyCode == Constants.AccessRefused)
            {
                Forbid(route);
                throw;
            }
            catch (OperationCanceledException)
            {
                single = null;  // a late refusal would pass for that of the next message
                _ = AbortAsync(channel);
                throw;
            }
        }

        // Mandatory even without the option, since only such a message tells that it was dropped.
        async Task SendAsync(Task<IChannel> opening) =>
            await (await opening.WaitAsync(cancellation)).BasicPublishAsync(
                exchange, message.Destination, mandatory: !isReply, properties, message.Body, cancellation);
    }

    // Then each message for that exchange would fail alike.
    private static bool IsMissing(string exchange, OperationInterruptedException closed) =>
        closed.ShutdownReason?.ReplyText.Contains($"no exchange '{exchange}' in", StringComparison.Ordinal) == true;

    private static bool IsUsable(Task<IChannel> opening) =>
        !opening.IsCompleted || opening is { IsCompletedSuccessfully: true, Result.IsOpen: true };

    private static async Task AbortAsync(Task<IChannel> opening) => await (await opening).AbortAsync();

    private bool IsForbidden((string, string) route)
    {
        lock (forbidden)
            return forbidden.ContainsKey(route);
    }

    private void Forbid((string, string) route)
    {
        lock (forbidden)
            if (forbidden.TryAdd(route, true) && forbidden.Count > MostForbidden)
                forbidden.RemoveAt(0);
    }

    private void Allow((string, string) route)
    {
        lock (forbidden)
            forbidden.Remove(route);
    }

    private Task<IChannel> SharedChannel(string exchange)
    {
        lock (shared)
        {
            if (shared.TryGetValue(exchange, out var channel) && IsUsable(channel))
                return channel;
            foreach (var (lost, _) in shared.Where(each => !IsUsable(each.Value)).ToList())
                shared.Remove(lost);
            var name = shared.Count < MostShared ? exchange : "";
            return shared.GetValueOrDefault(name) ?? (shared[name] = OpenAsync());
        }
    }

    private async Task<IChannel> OpenAsync() => await connection.CreateChannelAsync(
        new(publisherConfirmationsEnabled: true, publisherConfirmationTrackingEnabled: true));
}

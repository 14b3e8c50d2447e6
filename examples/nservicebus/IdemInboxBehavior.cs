// The inbox for NServiceBus 7 with SQL Persistence. Copy this file and add the IdemInbox package; see Program.cs.
//
// Handlers work on the storage session's connection, which NServiceBus commits together with the claim.
// This is not an outbox: a crash right after the commit loses the messages that the handlers sent.
using System.Runtime.CompilerServices;
using Npgsql;
using NServiceBus;
using NServiceBus.Pipeline;
using NServiceBus.Transport;

namespace IdemInbox;

public sealed class IdemInboxBehavior(string consumer) : Behavior<IInvokeHandlerContext>
{
    // The behavior runs once per handler, but all handlers of a message share one session and one claim.
    private readonly ConditionalWeakTable<object, Claim> claims = [];

    public override async Task Invoke(IInvokeHandlerContext context, Func<Task> next)
    {
        var session = context.SynchronizedStorageSession.SqlPersistenceSession();
        var connection = (NpgsqlConnection)session.Connection;
        if (!claims.TryGetValue(session, out _))
        {
            // Decoding replaces invalid bytes with U+FFFD, which would make different ids equal.
            if (context.MessageId.Contains('\uFFFD'))
                throw new InvalidDataException("The message id is not valid text.");
            var body = context.Extensions.Get<IncomingMessage>().Body;
            var claim = new Claim(context.MessageId, consumer, Convert.ToBase64String(body));
            switch (await connection.ClaimAsync(claim))
            {
                case Outcome.Claimed:
                    claims.Add(session, claim);
                    break;
                case Outcome.Duplicate:
                    context.DoNotContinueDispatchingCurrentMessageToHandlers();
                    return;
                case Outcome.Mismatch:
                    throw new InvalidDataException($"Message {claim.MessageId} was received before with different content.");
                case var outcome:
                    throw new InvalidOperationException($"Message {claim.MessageId} cannot be processed now: {outcome}.");
            }
        }
        await next();
        await connection.FinishAsync();
    }
}

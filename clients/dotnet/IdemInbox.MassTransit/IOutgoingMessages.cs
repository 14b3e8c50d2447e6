using MassTransit;
using Microsoft.EntityFrameworkCore;

namespace IdemInbox;

// Runs a consumer, and decides when its messages go out.
internal interface IOutgoingMessages
{
    // The context that holds what is sent through it.
    ConsumeContext Holder { get; }

    bool SendsBeforeCommit { get; }

    // One try, in the claim's transaction. EnableRetryOnFailure() may make several.
    Task ConsumeAsync(DbContext database);

    Task DiscardAsync();

    // The changes are saved.
    Task BeforeCommitAsync(DbContext database, Claim claim);

    // The outcome is Claimed or Duplicate.
    Task AfterCommitAsync(DbContext database, Claim claim, Outcome outcome);

    // The consumer failed, but a filter inside the inbox's has dealt with that, and may have sent a redelivery.
    Task AfterRollbackAsync();
}

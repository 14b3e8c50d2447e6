using Microsoft.EntityFrameworkCore;
using Microsoft.EntityFrameworkCore.Infrastructure;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Options;

namespace IdemInbox;

/// <summary>Processes each message once with EF Core.</summary>
public static class InboxOfDbContext
{
    /// <summary>
    /// Runs the work if the message is new, saves the changes, and commits them with the claim. With
    /// EnableRetryOnFailure the work may run again, so it must load the entities that it changes.
    /// </summary>
    /// <exception cref="InvalidOperationException">
    /// The context already tracks entities or is in a transaction, or the work ended the transaction.
    /// </exception>
    public static Task<Outcome> ProcessAsync(
        this DbContext context, Claim claim, Func<Task> work, CancellationToken cancellation = default) =>
        RetryAsync(context, claim with { Schema = claim.Schema ?? OptionsOf(context)?.Schema }, work, cancellation);

    /// <summary>Like <see cref="ProcessAsync"/>, for a position of an ordered stream.</summary>
    public static Task<Outcome> ProcessPositionAsync(
        this DbContext context, PositionClaim claim, Func<Task> work, CancellationToken cancellation = default) =>
        RetryAsync(context, claim with { Schema = claim.Schema ?? OptionsOf(context)?.Schema }, work, cancellation);

    // What AddIdemInbox() configured, if the context came from the same container.
    internal static IdemInboxOptions? OptionsOf(DbContext context) =>
        context.GetService<IDbContextOptions>().FindExtension<CoreOptionsExtension>()
            ?.ApplicationServiceProvider?.GetService<IOptions<IdemInboxOptions>>()?.Value;

    internal static async Task<Outcome> ProcessOnceAsync(
        DbContext context, IClaim claim, Func<Task> work, CancellationToken cancellation)
    {
        using var trace = InboxTrace.Start(claim);
        await using var transaction = await ContextTransaction.BeginAsync(context, cancellation);
        var outcome = await transaction.ClaimAsync(claim, cancellation);
        if (outcome == Outcome.Claimed)
        {
            await work();
            await transaction.SaveAsync(cancellation);
        }
        await transaction.CommitAsync(cancellation);
        return trace.Record(outcome);
    }

    private static async Task<Outcome> RetryAsync(
        DbContext context, IClaim claim, Func<Task> work, CancellationToken cancellation)
    {
        if (context.ChangeTracker.Entries().Any())
            throw new InvalidOperationException(
                "Use a new DbContext for each message, and load entities inside the work.");
        return await context.Database.CreateExecutionStrategy().ExecuteAsync(cancellation =>
        {
            context.ChangeTracker.Clear();      // a failed try leaves its entities behind
            return ProcessOnceAsync(context, claim, work, cancellation);
        }, cancellation);
    }
}

using System.Data.Common;
using Microsoft.EntityFrameworkCore;
using Microsoft.EntityFrameworkCore.Infrastructure;
using Microsoft.EntityFrameworkCore.Storage;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Options;
using Npgsql;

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
        RetryAsync(context, claim with { Schema = claim.Schema ?? OptionsOf(context)?.Schema }, Saving(work, cancellation), cancellation);

    /// <summary>Like ProcessAsync, for a position of an ordered stream.</summary>
    public static Task<Outcome> ProcessPositionAsync(
        this DbContext context, PositionClaim claim, Func<Task> work, CancellationToken cancellation = default) =>
        RetryAsync(context, claim with { Schema = claim.Schema ?? OptionsOf(context)?.Schema }, Saving(work, cancellation), cancellation);

    /// <summary>
    /// Also commits the messages that the work sends, and then publishes them. A duplicate publishes what an
    /// earlier delivery left, so after an exception, have the message redelivered.
    /// </summary>
    public static Task<Outcome> ProcessAsync(
        this DbContext context, Claim claim, Func<ClaimOutbox, Task> work, UnsentMessagePublisher publish,
        CancellationToken cancellation = default) =>
        SendAsync(context, claim with { Schema = claim.Schema ?? OptionsOf(context)?.Schema }, work, publish, cancellation);

    /// <summary>The same for a position of an ordered stream.</summary>
    public static Task<Outcome> ProcessPositionAsync(
        this DbContext context, PositionClaim claim, Func<ClaimOutbox, Task> work, UnsentMessagePublisher publish,
        CancellationToken cancellation = default) =>
        SendAsync(context, claim with { Schema = claim.Schema ?? OptionsOf(context)?.Schema }, work, publish, cancellation);

    /// <summary>
    /// Lets work that runs under a claim call BeginTransaction(), which then sets a savepoint. Call it after UseNpgsql().
    /// </summary>
    public static DbContextOptionsBuilder UseIdemInboxSavepoints(this DbContextOptionsBuilder options) =>
        options.ReplaceService<IDbContextTransactionManager, SavepointTransactions>();

    /// <inheritdoc cref="UseIdemInboxSavepoints(DbContextOptionsBuilder)"/>
    public static DbContextOptionsBuilder<TContext> UseIdemInboxSavepoints<TContext>(this DbContextOptionsBuilder<TContext> options)
        where TContext : DbContext => options.ReplaceService<IDbContextTransactionManager, SavepointTransactions>();

    // What AddIdemInbox() configured, if the context came from the same container.
    internal static IdemInboxOptions? OptionsOf(DbContext context) =>
        context.GetService<IDbContextOptions>().FindExtension<CoreOptionsExtension>()
            ?.ApplicationServiceProvider?.GetService<IOptions<IdemInboxOptions>>()?.Value;

    internal static bool WorksOn(this DbContext context, DbConnection connection) =>
        context.Database.IsRelational() && context.Database.GetDbConnection() == connection;

    // The work saves its changes itself.
    internal static async Task<Outcome> ProcessOnceAsync(
        DbContext context, IClaim claim, Func<ContextTransaction, Task> work, CancellationToken cancellation)
    {
        ContextEvents.Hide();
        using var trace = InboxTrace.Start(claim);
        await using var transaction = await ContextTransaction.BeginAsync(context, cancellation);
        var outcome = await transaction.ClaimAsync(claim, cancellation);
        var (connection, lateWrites) = (transaction.Connection, new LateWrites());
        try
        {
            if (outcome == Outcome.Claimed)
                using (new ActGuard(claim, connection))
                    await lateWrites.WatchAsync(() => work(transaction));
            await transaction.CommitAsync(cancellation);
        }
        catch
        {
            ContextPools.Withdraw(context);
            lateWrites.Refuse(context, connection);
            throw;
        }
        return trace.Record(outcome);
    }

    internal static async Task<Outcome> RetryAsync(
        DbContext context, IClaim claim, Func<ContextTransaction, Task> work, CancellationToken cancellation)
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

    internal static async Task WithConnectionAsync(DbContext context, Func<NpgsqlConnection, Task> use, CancellationToken cancellation)
    {
        await context.Database.OpenConnectionAsync(cancellation);
        try
        {
            await use((NpgsqlConnection)context.Database.GetDbConnection());
        }
        finally
        {
            await context.Database.CloseConnectionAsync();
        }
    }

    private static async Task<Outcome> SendAsync(
        DbContext context, IClaim claim, Func<ClaimOutbox, Task> work, UnsentMessagePublisher publish, CancellationToken cancellation)
    {
        var outbox = new ClaimOutbox((NpgsqlConnection)context.Database.GetDbConnection(), claim);
        var outcome = await RetryAsync(context, claim, Saving(() => work(outbox), cancellation), cancellation);
        if (outcome is Outcome.Claimed or Outcome.Duplicate)
            await WithConnectionAsync(context, _ => outbox.PublishAsync(publish, cancellation), cancellation);
        return outcome;
    }

    private static Func<ContextTransaction, Task> Saving(Func<Task> work, CancellationToken cancellation) => async transaction =>
    {
        await work();
        await transaction.SaveAsync(cancellation);
    };
}

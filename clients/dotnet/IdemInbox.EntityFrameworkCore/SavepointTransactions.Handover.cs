using Microsoft.EntityFrameworkCore;
using Microsoft.EntityFrameworkCore.Infrastructure;
using Microsoft.EntityFrameworkCore.Storage;
using Microsoft.Extensions.DependencyInjection;

namespace IdemInbox;

// For work that may also run without a claim. When it needs a real transaction, the claim's is
// ended at that moment, and the work goes on from where it is.
internal sealed partial class SavepointTransactions
{
    private Func<Task>? endClaim;

    // Until the result is disposed, a transaction that cannot be a savepoint first calls endClaim.
    public static IDisposable OfferHandover(DbContext context, Func<Task> endClaim)
    {
        var original = context.GetService<IDatabaseFacadeDependencies>();
        var services = context.GetInfrastructure();
        var manager = original.TransactionManager as SavepointTransactions
            ?? ActivatorUtilities.CreateInstance<SavepointTransactions>(services);
        var strategies = new HandoverStrategy.Factory(context, original.ExecutionStrategyFactory);
        EfCoreInternals.ReplaceDependencies(context, ActivatorUtilities.CreateInstance(
            new Replacements(services, manager, strategies), original.GetType()));
        manager.endClaim = async () =>
        {
            await endClaim();
            strategies.IsHandedOver = true;
        };
        return new Offer(context, manager, original);
    }

    // For a claim of the work's own, which must never become a savepoint.
    public static Task HandOverAsync(DbContext context) =>
        EfCoreInternals.DependenciesOf(context).TransactionManager is SavepointTransactions manager
            ? manager.HandOverAsync() : Task.CompletedTask;

    // Inside a savepoint of the work's own, EF Core is right to refuse.
    private Task HandOverAsync() =>
        Open == null && endClaim != null ? endClaim() : Task.CompletedTask;

    private sealed class Replacements(
        IServiceProvider services, SavepointTransactions manager, HandoverStrategy.Factory strategies)
        : IServiceProvider
    {
        public object? GetService(Type serviceType) =>
            serviceType == typeof(IDbContextTransactionManager) ? manager
            : serviceType == typeof(IExecutionStrategyFactory) ? strategies
            : services.GetService(serviceType);
    }

    // The context may go back to a pool.
    private sealed class Offer(
        DbContext context, SavepointTransactions manager, IDatabaseFacadeDependencies original)
        : IDisposable
    {
        public void Dispose()
        {
            manager.endClaim = null;
            EfCoreInternals.ReplaceDependencies(context, original);
        }
    }
}

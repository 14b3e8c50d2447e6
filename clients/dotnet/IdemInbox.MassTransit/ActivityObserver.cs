using System.Runtime.ExceptionServices;
using MassTransit;
using MassTransit.Context;
using MassTransit.Courier.Contracts;
using MassTransit.DependencyInjection;
using Microsoft.EntityFrameworkCore;
using Microsoft.EntityFrameworkCore.Storage;
using Microsoft.Extensions.DependencyInjection;

namespace IdemInbox;

// Puts the inbox around routing-slip activities. The claim covers the whole step, so that the slip moves on once, whether
// forwards or to compensation. MassTransit retries an activity within that step, so each try gets a savepoint.
//
// An activity may begin a transaction that cannot be a savepoint, or make its own claim. Ours is
// then released and the activity goes on, since it may already have called another system. Its
// later steps run without the inbox from the start.
internal sealed class ActivityObserver(
    Type contextType, ConsumeScopeProvider scopes,
    Func<ConsumeContext<RoutingSlip>, IPipe<ConsumeContext<RoutingSlip>>, IServiceProvider, Task> inbox) : IActivityConfigurationObserver
{
    // Validation may announce an activity more than once.
    private readonly HashSet<object> configured = [];

    public void ActivityConfigured<TActivity, TArguments>(IExecuteActivityConfigurator<TActivity, TArguments> configurator, Uri compensateAddress)
        where TActivity : class, IExecuteActivity<TArguments> where TArguments : class => ExecuteActivityConfigured(configurator);

    public void ExecuteActivityConfigured<TActivity, TArguments>(IExecuteActivityConfigurator<TActivity, TArguments> configurator)
        where TActivity : class, IExecuteActivity<TArguments> where TArguments : class => Configure(configurator, configurator.RoutingSlip);

    public void CompensateActivityConfigured<TActivity, TLog>(ICompensateActivityConfigurator<TActivity, TLog> configurator)
        where TActivity : class, ICompensateActivity<TLog> where TLog : class => Configure(configurator, configurator.RoutingSlip);

    private void Configure<T>(IPipeConfigurator<T> tries, Action<Action<IRoutingSlipConfigurator>> configureStep) where T : class, PipeContext
    {
        if (!configured.Add(tries))
            return;
        var hasOwnTransaction = false;
        configureStep(step => step.UseInlineFilter(async (context, next) =>
        {
            void LeaveOut()
            {
                if (!Interlocked.Exchange(ref hasOwnTransaction, true))
                    LogContext.Warning?.Log(
                        "The activity at {InputAddress} begins its own transaction, so it runs " +
                        "without the inbox. Add UseIdemInboxSavepoints() to the options of its " +
                        "DbContext, and keep the default isolation level",
                        context.ReceiveContext.InputAddress);
            }
            await (hasOwnTransaction ? next.Send(context) : ClaimStepAsync(context, next, LeaveOut));
        }));
        tries.UseInlineFilter((context, next) => context.TryGetPayload(out Step? step)
            ? step.TryAsync(context.GetPayload<Delivery<RoutingSlip>>(), () => next.Send(context)) : next.Send(context));
    }

    private async Task ClaimStepAsync(
        ConsumeContext<RoutingSlip> context, IPipe<ConsumeContext<RoutingSlip>> host, Action leaveOut)
    {
        await using var scope = await scopes.GetScope(context);
        var services = scope.Context.GetPayload<IServiceScope>().ServiceProvider;
        await inbox(new ConsumeContextScope<RoutingSlip>(scope.Context, this), Pipe.ExecuteAsync<ConsumeContext<RoutingSlip>>(async claimed =>
        {
            var step = new Step((DbContext)services.GetRequiredService(contextType), leaveOut);
            await host.Send(new ConsumeContextScope<RoutingSlip>(claimed, step));
            if (step.Interruption != null)
                ExceptionDispatchInfo.Throw(step.Interruption);
        }), services);
    }

    private sealed class Step(DbContext database, Action leaveOut)
    {
        // An error of the whole step. MassTransit would take it for the activity's, and compensate.
        public Exception? Interruption { get; private set; }

        public async Task TryAsync(Delivery<RoutingSlip> delivery, Func<Task> activity)
        {
            try
            {
                await (delivery.IsReleased
                    ? HandoverStrategy.RunOutsideAsync(activity) : TryInSavepointAsync(delivery, activity));
            }
            catch
            {
                // The next try gets the same context.
                if (delivery.IsReleased && database.Database.CurrentTransaction is { } abandoned)
                    await abandoned.DisposeAsync();
                database.ChangeTracker.Clear();
                throw;
            }
        }

        private async Task TryInSavepointAsync(Delivery<RoutingSlip> delivery, Func<Task> activity)
        {
            var transaction = delivery.Transaction;
            var savepoint = new Savepoint(database.Database.CurrentTransaction!.GetDbTransaction()).Begin();
            using var handover = SavepointTransactions.OfferHandover(database, () =>
            {
                leaveOut();
                return delivery.ReleaseAsync();
            });
            try
            {
                await activity();
                if (delivery.IsReleased)
                    return;
                await transaction.SaveAsync(delivery.CancellationToken);
                await transaction.Connection.ScalarAsync("SET CONSTRAINTS ALL IMMEDIATE", [], delivery.CancellationToken);
                await savepoint.CommitAsync(delivery.CancellationToken);
            }
            catch (Exception error) when (!delivery.IsReleased)
            {
                if (transaction.Connection.State != System.Data.ConnectionState.Open)
                {
                    Interruption = error;
                    return;
                }
                await transaction.EndWorkAsync();
                await savepoint.RollbackAsync();
                await delivery.DiscardAsync();
                throw;
            }
        }
    }
}

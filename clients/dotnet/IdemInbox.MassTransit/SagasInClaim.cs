using MassTransit;
using MassTransit.Saga;
using Microsoft.EntityFrameworkCore;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Options;

namespace IdemInbox;

// Refuses a saga whose repository does not work on the scope's context. Its state would be saved before the claim
// commits, so a retry could repeat a step.
internal sealed class SagasInClaim(IServiceProvider services, Type contextType, Func<Type, bool> isClaimed) : ISagaConfigurationObserver
{
    // MassTransit's package for EF Core is optional, so this interface of its repository is found by name.
    private const string ContextFactory = "MassTransit.EntityFrameworkCoreIntegration.ISagaDbContextFactory`1";

    // A job has no claim, and may run again anyway.
    private static readonly Type[] JobSagas = [typeof(JobSaga), typeof(JobTypeSaga), typeof(JobAttemptSaga)];

    public void SagaConfigured<TSaga>(ISagaConfigurator<TSaga> configurator) where TSaga : class, ISaga
    {
    }

    public void StateMachineSagaConfigured<TInstance>(ISagaConfigurator<TInstance> configurator, SagaStateMachine<TInstance> stateMachine)
        where TInstance : class, ISaga, SagaStateMachineInstance
    {
    }

    public void SagaMessageConfigured<TSaga, TMessage>(ISagaMessageConfigurator<TSaga, TMessage> configurator)
        where TSaga : class, ISaga where TMessage : class
    {
        if (!isClaimed(typeof(TMessage)) || JobSagas.Contains(typeof(TSaga))
            || services.GetService<IOptions<IdemInboxOptions>>()?.Value.AllowSeparateSagaStorage == true)
            return;
        if (IsSeparateAtStart<TSaga>() is { } isSeparate)
            RefuseIf<TSaga>(isSeparate);
        else
            ((ISagaMessageConfigurator<TMessage>)configurator).UseExecute(
                message => RefuseIf<TSaga>(IsSeparate<TSaga>(message.GetPayload<IServiceProvider>())));
    }

    private void RefuseIf<TSaga>(bool isSeparate)
    {
        if (isSeparate)
            throw new InvalidOperationException(
                $"The saga {typeof(TSaga).Name} cannot commit with its message's claim, so a step could be repeated. " +
                $"Keep it in {contextType.Name}, with EntityFrameworkRepository() and ExistingDbContext(). " +
                $"To accept two commits, set IdemInboxOptions.{nameof(IdemInboxOptions.AllowSeparateSagaStorage)}.");
    }

    // Null if only a message can tell.
    private bool? IsSeparateAtStart<TSaga>() where TSaga : class, ISaga
    {
        var scope = services.CreateAsyncScope();
        try
        {
            return IsSeparate<TSaga>(scope.ServiceProvider);
        }
        catch (Exception)
        {
            return null;    // the context's factory needs something from a message, such as its tenant
        }
        finally
        {
            scope.DisposeAsync().AsTask().GetAwaiter().GetResult();
        }
    }

    private bool IsSeparate<TSaga>(IServiceProvider scope) where TSaga : class, ISaga
    {
        var repository = scope.GetService<ISagaRepositoryContextFactory<TSaga>>();
        var factoryType = repository?.GetType().Assembly.GetType(ContextFactory)?.MakeGenericType(typeof(TSaga));
        if (factoryType == null || scope.GetService(factoryType) is not { } factory)
            return true;
        var database = (DbContext)factoryType.GetMethod("Create")!.Invoke(factory, null)!;
        if (database == scope.GetRequiredService(contextType))
            return false;
        database.Dispose();
        return true;
    }
}

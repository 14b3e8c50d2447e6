using JasperFx;
using JasperFx.CodeGeneration;
using JasperFx.CodeGeneration.Frames;
using JasperFx.CodeGeneration.Model;
using JasperFx.Core.Reflection;
using Microsoft.EntityFrameworkCore;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Options;
using Wolverine;
using Wolverine.Configuration;
using Wolverine.Persistence;
using Wolverine.Persistence.Durability;
using Wolverine.Persistence.Sagas;
using Wolverine.Runtime;
using Wolverine.Runtime.Handlers;

namespace IdemInbox;

// Wolverine's own saga storage would commit on a connection to itself, so that a step could be repeated or a new
// saga lost. This has generated code open that storage through the middleware, in the claim's transaction.
// Wolverine has no way to run any other storage there, so such a saga is refused.
internal sealed class SagasInClaim(Type middleware, Type context) : IHandlerPolicy
{
    public static bool MayBeSeparate(IServiceProvider services) =>
        services.GetRequiredService<IOptions<IdemInboxOptions>>().Value.AllowSeparateSagaStorage;

    public static InvalidOperationException Separate(Type saga, Type context) => new(
        $"The saga {saga.Name} cannot commit with its message's claim, so a step could be repeated. Keep it in {context.Name}, " +
        "with UseEntityFrameworkCoreTransactions(), or in a message store with that context's connection string. " +
        $"To accept two commits, set IdemInboxOptions.{nameof(IdemInboxOptions.AllowSeparateSagaStorage)}.");

    public void Apply(IReadOnlyList<HandlerChain> chains, GenerationRules rules, IServiceContainer container)
    {
        foreach (var chain in chains.Where(chain =>
            chain.PostCommitPostprocessors.OfType<MethodCall>().Any(call => call.HandlerType == middleware)))
            foreach (var saga in SagasOf(chain))
            {
                rules.TryFindPersistenceFrameProvider(container, saga, out var provider);
                if (!MayBeSeparate(container.Services) && IsSeparate(saga, provider, container))
                    throw Separate(saga, context);
                if (provider is not LightweightSagaPersistenceFrameProvider)
                    continue;
                Type[] types = [provider.DetermineSagaIdType(saga, container), saga];
                var storage = typeof(ISagaStorage<,>).MakeGenericType(types);
                chain.Middleware.RemoveAll(frame => frame is EnrollAndFetchSagaStorageFrame open && open.Variable.VariableType == storage);
                // At the end of the list, it is inside the middleware. Wolverine adds no frame of its own if it finds one.
                chain.Middleware.Add((Frame)Activator.CreateInstance(typeof(OpenStorage<,>).MakeGenericType(types), middleware, context)!);
            }
    }

    private static IEnumerable<Type> SagasOf(HandlerChain chain) => chain is SagaChain own ? [own.SagaType] : chain.Handlers
        .SelectMany(handler => handler.Creates).Select(result => result.VariableType).Where(typeof(Saga).IsAssignableFrom).Distinct();

    // Without a provider, the saga is kept in memory.
    private bool IsSeparate(Type saga, IPersistenceFrameProvider? provider, IServiceContainer container)
    {
        if (provider is LightweightSagaPersistenceFrameProvider)
            return IsStoreElsewhere(container.Services);
        // For tenants' databases, the storage is an IDbContextBuilder<TContext>.
        return provider == null || !provider.CanPersist(saga, container, out var storage)
            || !storage.GenericTypeArguments.Append(storage).Any(type => type.IsAssignableTo(context) || context.IsAssignableTo(type));
    }

    // False if only a message can tell. Its try is checked too.
    private bool IsStoreElsewhere(IServiceProvider services)
    {
        var runtime = services.GetRequiredService<IWolverineRuntime>();
        if (runtime.Storage is MultiTenantedMessageStore or NullMessageStore)
            return false;
        var scope = services.CreateAsyncScope();
        try
        {
            return !OutgoingEnvelopes.IsReachable(runtime.Storage, (DbContext)scope.ServiceProvider.GetRequiredService(context), runtime);
        }
        catch (Exception)
        {
            return false;   // the context's factory needs something from a message, such as its tenant
        }
        finally
        {
            scope.DisposeAsync().AsTask().GetAwaiter().GetResult();
        }
    }

    private sealed class OpenStorage<TId, TSaga>(Type middleware, Type context) : EnrollAndFetchSagaStorageFrame<TId, TSaga>
        where TSaga : Saga
    {
        private Variable database = null!, cancellation = null!;

        public override IEnumerable<Variable> FindVariables(IMethodVariables chain) =>
            [database = chain.FindVariable(context), cancellation = chain.FindVariable(typeof(CancellationToken))];

        public override void GenerateCode(GeneratedMethod method, ISourceWriter writer)
        {
            var open = $"{middleware.FullNameInCode()}.{nameof(IdemInboxMiddleware<>.OpenSagasAsync)}";
            var types = $"{typeof(TId).FullNameInCode()}, {typeof(TSaga).FullNameInCode()}";
            writer.Write($"await using var {Variable.Usage} = await {open}<{types}>({database.Usage});");
            writer.Write($"var {SimpleVariable.Usage} = {Variable.Usage};");
            Next?.GenerateCode(method, writer);
            writer.Write($"await {Variable.Usage}.{nameof(ISagaStorage<>.SaveChangesAsync)}({cancellation.Usage});");
        }
    }
}

// Leaves the commit to the handler's scope. A storage on the claim's connection must not close that.
internal sealed class ClaimedSagas<TId, TSaga>(ISagaStorage<TId, TSaga> storage, Func<CancellationToken, Task> commit, bool ownsStorage)
    : ISagaStorage<TId, TSaga> where TSaga : Saga
{
    public Task<TSaga?> LoadAsync(TId id, CancellationToken cancellationToken) => storage.LoadAsync(id, cancellationToken);

    public Task InsertAsync(TSaga saga, CancellationToken cancellationToken) => storage.InsertAsync(saga, cancellationToken);

    public Task UpdateAsync(TSaga saga, CancellationToken cancellationToken) => storage.UpdateAsync(saga, cancellationToken);

    public Task DeleteAsync(TSaga saga, CancellationToken cancellationToken) => storage.DeleteAsync(saga, cancellationToken);

    public Task SaveChangesAsync(CancellationToken cancellationToken) => commit(cancellationToken);

    public ValueTask DisposeAsync() => ownsStorage ? storage.DisposeAsync() : default;
}

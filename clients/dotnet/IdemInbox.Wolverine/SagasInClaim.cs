using JasperFx;
using JasperFx.CodeGeneration;
using JasperFx.CodeGeneration.Frames;
using JasperFx.CodeGeneration.Model;
using JasperFx.Core.Reflection;
using Wolverine;
using Wolverine.Configuration;
using Wolverine.Persistence.Sagas;
using Wolverine.Runtime.Handlers;

namespace IdemInbox;

// Wolverine's own saga storage would commit on a connection to itself, so that a step could be repeated or a new
// saga lost. This has generated code open that storage through the middleware, in the claim's transaction.
internal sealed class SagasInClaim(Type middleware, Type context) : IHandlerPolicy
{
    public void Apply(IReadOnlyList<HandlerChain> chains, GenerationRules rules, IServiceContainer container)
    {
        foreach (var chain in chains.Where(chain =>
            chain.PostCommitPostprocessors.OfType<MethodCall>().Any(call => call.HandlerType == middleware)))
            foreach (var saga in SagasOf(chain))
            {
                if (!rules.TryFindPersistenceFrameProvider(container, saga, out var provider)
                    || provider is not LightweightSagaPersistenceFrameProvider)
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

// Commits the claim's whole transaction in place of its own, and leaves the connection open.
internal sealed class ClaimedSagas<TId, TSaga>(ISagaStorage<TId, TSaga> storage, Func<CancellationToken, Task> commit)
    : ISagaStorage<TId, TSaga> where TSaga : Saga
{
    public Task<TSaga?> LoadAsync(TId id, CancellationToken cancellationToken) => storage.LoadAsync(id, cancellationToken);

    public Task InsertAsync(TSaga saga, CancellationToken cancellationToken) => storage.InsertAsync(saga, cancellationToken);

    public Task UpdateAsync(TSaga saga, CancellationToken cancellationToken) => storage.UpdateAsync(saga, cancellationToken);

    public Task DeleteAsync(TSaga saga, CancellationToken cancellationToken) => storage.DeleteAsync(saga, cancellationToken);

    public Task SaveChangesAsync(CancellationToken cancellationToken) => commit(cancellationToken);

    public ValueTask DisposeAsync() => default;
}

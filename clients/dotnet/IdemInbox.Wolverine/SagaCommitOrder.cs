using JasperFx;
using JasperFx.CodeGeneration;
using JasperFx.CodeGeneration.Frames;
using JasperFx.CodeGeneration.Model;
using Wolverine;
using Wolverine.Configuration;
using Wolverine.Persistence.Sagas;
using Wolverine.Runtime.Handlers;

namespace IdemInbox;

// Wolverine commits its own saga storage only after every AfterCommit method. If that failed with the claim already
// committed, the retry would be a duplicate. So for such a saga, the middleware's AfterCommitAsync() moves behind that commit.
// The context's commit can then fail after the saga's, so PrepareAsync() tries first what can be tried. The order is:
//
//     the step, every After(), every other AfterCommit(), PrepareAsync(), the saga's COMMIT, the context's COMMIT
internal sealed class SagaCommitOrder(Type middleware) : IHandlerPolicy
{
    public void Apply(IReadOnlyList<HandlerChain> chains, GenerationRules rules, IServiceContainer container)
    {
        foreach (var chain in chains)
        {
            var commit = chain.PostCommitPostprocessors.OfType<MethodCall>().FirstOrDefault(call => call.HandlerType == middleware);
            var sagas = SagasOf(chain).Where(saga => rules.TryFindPersistenceFrameProvider(container, saga, out var provider)
                && provider is LightweightSagaPersistenceFrameProvider).ToList();
            if (commit == null || sagas.Count == 0)
                continue;

            // For an ordinary handler that returns a saga, Wolverine would open the storage outside all middleware.
            if (chain is not SagaChain)
                chain.Middleware.AddRange(sagas.Select(saga => OpenStorage(saga, container)));
            // Inside the middleware's try block, and around the storage, which is added at the end of the list.
            var position = chain.Middleware.FindLastIndex(frame => frame is Wolverine.Middleware.TryFinallyWrapperFrame) + 1;
            chain.PostCommitPostprocessors.Remove(commit);
            chain.Middleware.Insert(position, new AfterInnerFrames(commit));
            // The handler's own AfterCommit methods are added to this list later.
            chain.PostCommitPostprocessors.Add(
                new AfterInnerFrames(new MethodCall(middleware, nameof(IdemInboxMiddleware<>.PrepareAsync))));
        }
    }

    private static IEnumerable<Type> SagasOf(HandlerChain chain) => chain is SagaChain own ? [own.SagaType] : chain.Handlers
        .SelectMany(handler => handler.Creates).Select(result => result.VariableType).Where(typeof(Saga).IsAssignableFrom).Distinct();

    private static Frame OpenStorage(Type saga, IServiceContainer container)
    {
        var id = new LightweightSagaPersistenceFrameProvider().DetermineSagaIdType(saga, container);
        return (Frame)Activator.CreateInstance(typeof(EnrollAndFetchSagaStorageFrame<,>).MakeGenericType(id, saga))!;
    }

    private sealed class AfterInnerFrames(MethodCall call) : AsyncFrame
    {
        public override IEnumerable<Variable> FindVariables(IMethodVariables chain) => call.FindVariables(chain);

        public override void GenerateCode(GeneratedMethod method, ISourceWriter writer)
        {
            Next?.GenerateCode(method, writer);
            call.GenerateCode(method, writer);
        }
    }
}

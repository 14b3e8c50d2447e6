using JasperFx;
using JasperFx.CodeGeneration;
using JasperFx.CodeGeneration.Frames;
using JasperFx.CodeGeneration.Model;
using Wolverine;
using Wolverine.Configuration;
using Wolverine.Persistence.Sagas;
using Wolverine.Runtime;
using Wolverine.Runtime.Handlers;

namespace IdemInbox;

// Wolverine commits its own saga storage only after every AfterCommit method. If that failed with the claim already
// committed, the retry would be a duplicate. So for such a saga, the middleware's AfterCommitAsync() moves behind that commit.
// The context's commit can then fail after the saga's, so PrepareAsync() tries first what can be tried. The order is:
//
//     the step, every After(), every other AfterCommit(), PrepareAsync(), the saga's COMMIT, the context's COMMIT
//
// The exception is an ordinary handler under Wolverine's EF Core middleware, which commits the context after every After().
// A saga that such a handler returns commits last, together with the handler's messages.
internal sealed class SagaCommitOrder(Type middleware) : IHandlerPolicy
{
    private readonly List<(Type Message, Type Saga, Type Id)> starts = [];

    // The tables of Wolverine's storage into which the current message may have inserted a saga.
    public static IEnumerable<(string Schema, string Name)> TablesOfNewSagas(MessageContext messages) =>
        messages.Runtime.Options.Policies.OfType<SagaCommitOrder>().SelectMany(policy => policy.starts)
            .Where(start => start.Message.IsInstanceOfType(messages.Envelope?.Message))
            .Select(start => WolverineInternals.SagaTableIn(messages.Storage, start.Saga, start.Id)).OfType<(string, string)>();

    public void Apply(IReadOnlyList<HandlerChain> chains, GenerationRules rules, IServiceContainer container)
    {
        foreach (var chain in chains)
        {
            var commit = chain.PostCommitPostprocessors.OfType<MethodCall>().FirstOrDefault(call => call.HandlerType == middleware);
            var sagas = SagasOf(chain).Where(saga => rules.TryFindPersistenceFrameProvider(container, saga, out var provider)
                && provider is LightweightSagaPersistenceFrameProvider).ToList();
            if (commit == null || sagas.Count == 0)
                continue;

            starts.AddRange(sagas.Where(saga => MayStart(chain, saga)).Select(saga => (chain.MessageType, saga, IdOf(saga, container))));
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

    private static IEnumerable<Type> SagasOf(HandlerChain chain) => chain is SagaChain own ? [own.SagaType] : ReturnedSagasOf(chain);

    private static IEnumerable<Type> ReturnedSagasOf(HandlerChain chain) => chain.Handlers
        .SelectMany(handler => handler.Creates).Select(result => result.VariableType).Where(typeof(Saga).IsAssignableFrom).Distinct();

    // Wolverine starts a saga with Start(), StartOrHandle() and their variants, even if they return none.
    private static bool MayStart(HandlerChain chain, Type saga) => ReturnedSagasOf(chain).Contains(saga)
        || chain.Handlers.Any(handler => handler.Method.Name.StartsWith(SagaChain.Start, StringComparison.Ordinal));

    private static Type IdOf(Type saga, IServiceContainer container) =>
        new LightweightSagaPersistenceFrameProvider().DetermineSagaIdType(saga, container);

    private static Frame OpenStorage(Type saga, IServiceContainer container) =>
        (Frame)Activator.CreateInstance(typeof(EnrollAndFetchSagaStorageFrame<,>).MakeGenericType(IdOf(saga, container), saga))!;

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

using System.Collections.Concurrent;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Logging;

namespace IdemInbox;

// Only the DbContext that a registration names is saved with the claim. This fails a try that leaves
// changes in another one of its scope, which would otherwise be recorded as processed without its work.
// It also refuses a write through any second instance of that context, which would commit by itself.
internal sealed partial class UnsavedContextGuard(IServiceCollection services, string consumer, ILogger log)
{
    private readonly ScopedContexts scoped = new(services);
    private readonly ConcurrentDictionary<string, bool> warnings = [];

    static UnsavedContextGuard() => ContextEvents.Subscribe();

    // For a runner that is registered without a context.
    public InboxHandler Around(InboxHandler handler) => (work, cancellation) =>
        new Watch(this).RunAsync(work, () => handler(work, cancellation));

    [LoggerMessage(LogLevel.Warning, "Consumer '{Consumer}': {Problem}")]
    private static partial void LogProblem(ILogger log, string consumer, string problem);

    private void WarnOnce(string problem)
    {
        if (warnings.TryAdd(problem, true))
            LogProblem(log, consumer, problem);
    }

    // Watches the handlers of one transaction. own is the context that is saved with the claim, and
    // hasJoined tells whether another one works on its connection.
    internal sealed class Watch(
        UnsavedContextGuard guard, UntypedContext? own = null, Func<object, bool>? hasJoined = null)
    {
        // The other contexts, and whether the handler has taken charge of saving each. What then
        // remains is its affair, such as a row whose unique violation it has caught.
        private ConcurrentDictionary<UntypedContext, bool>? others;
        private ConcurrentDictionary<UntypedContext, bool>? wroteDirectly;
        private bool hasSavedOwn, hasCommitted;
        private volatile string? refusal;

        public async Task RunAsync(InboxWork work, Func<Task> handler)
        {
            hasCommitted = false;
            try
            {
                await ContextEvents.ObserveAsync(handler, Note);
            }
            catch (Exception error) when (refusal != null && !error.ForbidsRetry())
            {
                // The refusal counts, whether the handler has wrapped it or swallowed it.
            }
            if (refusal != null)
                throw Failure(refusal);
            if (others == null)
                return;
            foreach (var (context, isSavedByHandler) in others)
                if (!isSavedByHandler)
                    Check(context, work);
        }

        private void Note(UntypedContext context, ContextEvent happened)
        {
            if (context == own)
            {
                hasSavedOwn |= happened == ContextEvent.WroteRows;
                return;
            }
            var seen = LazyInitializer.EnsureInitialized(ref others);
            switch (happened)
            {
                case ContextEvent.Tracking:
                    seen.TryAdd(context, false);
                    break;
                case ContextEvent.Saving:
                    seen[context] = true;
                    break;
                case ContextEvent.WillWrite when IsSecondInstance(context) && !hasJoined!(context.Instance):
                    throw new InvalidOperationException(
                        refusal = $"The handler writes through {NameOf(context)}, which a retry would repeat. {Remedy(context)}");
                case ContextEvent.WroteRows or ContextEvent.WroteDirectly:
                    // A handler that takes it for the saved one expects its later changes to be saved.
                    if (happened == ContextEvent.WroteRows && IsSecondInstance(context))
                        seen[context] = context.Changes().Any();
                    if (happened == ContextEvent.WroteDirectly)
                        LazyInitializer.EnsureInitialized(ref wroteDirectly)[context] = true;
                    var isInClaim = hasJoined?.Invoke(context.Instance);
                    if (isInClaim != true)
                        hasCommitted = true;
                    if (isInClaim == false)
                        guard.WarnOnce($"The handler saved {NameOf(context)} outside the claim's " +
                            "transaction, so a retry repeats that work. " + Remedy(context));
                    break;
            }
        }

        private void Check(UntypedContext context, InboxWork work)
        {
            var states = guard.scoped.DroppedStates(context, work.Services,
                own?.Entries().Where(entry => hasSavedOwn || entry.State != "Unchanged").Select(entry => entry.Entity) ?? []);
            if (states.Length == 0)
                return;
            var problem = $"The handler left unsaved changes in {NameOf(context)}. {Remedy(context)}";
            // A handler may load and change an entity, and then write it in another way.
            var mayBeWritten = (work.HasUsedConnection || wroteDirectly?.ContainsKey(context) == true)
                && states.All(state => state == "Modified");
            if (!mayBeWritten)
                throw Failure(problem);
            guard.WarnOnce($"{problem} The message counts as processed without those changes.");
        }

        // Work that has committed would be repeated by each retry, so the message is then parked.
        private Exception Failure(string problem) => hasCommitted
            ? new InvalidMessageException($"{problem} This try has also committed work outside the claim, which a replay would repeat.")
            : new InvalidOperationException(problem);

        private bool IsSecondInstance(UntypedContext context) => context.Type == own?.Type;

        private string NameOf(UntypedContext context) => context.NameBeside(own?.Type);

        private string Remedy(UntypedContext context) => $"{context.RemedyBeside(own?.Type)} If this is intended, set AllowUnsavedChanges.";
    }
}

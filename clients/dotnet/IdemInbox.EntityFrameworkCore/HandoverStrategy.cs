using System.Runtime.ExceptionServices;
using Microsoft.EntityFrameworkCore;
using Microsoft.EntityFrameworkCore.Storage;

namespace IdemInbox;

// The execution strategy of work that may take over from its claim. EF Core does not retry inside
// another strategy, such as the claim's, and decides that before the operation begins. So if the
// operation fails after a handover, it is passed to the configured strategy again, outside the
// claim's. Its first try there only repeats the error, for that strategy to judge and count.
internal sealed class HandoverStrategy(
    IExecutionStrategy configured, HandoverStrategy.Factory factory) : IExecutionStrategy
{
    public bool RetriesOnFailure => configured.RetriesOnFailure;

    // Runs the work as if no strategy were executing.
    public static async Task RunOutsideAsync(Func<Task> work)
    {
        Ambient.Set(null);      // ends with this async method
        await work();
    }

    public TResult Execute<TState, TResult>(
        TState state, Func<DbContext, TState, TResult> operation,
        Func<DbContext, TState, ExecutionResult<TResult>>? verifySucceeded)
    {
        var outer = ExecutionStrategy.Current;
        factory.Depth++;
        try
        {
            return configured.Execute(state, operation, verifySucceeded);
        }
        catch (Exception error)
        {
            // Not a filter, which would run before the operation has disposed of its transaction.
            if (!factory.CanRetry)
                throw;
            var throwOnce = ThrowOnce(error);
            Ambient.Set(null);
            return configured.Execute(state, (context, _) =>
            {
                throwOnce();
                return operation(context, state);
            }, verifySucceeded);
        }
        finally
        {
            factory.Depth--;
            Ambient.Set(outer);
        }
    }

    public async Task<TResult> ExecuteAsync<TState, TResult>(
        TState state, Func<DbContext, TState, CancellationToken, Task<TResult>> operation,
        Func<DbContext, TState, CancellationToken, Task<ExecutionResult<TResult>>>? verifySucceeded,
        CancellationToken cancellationToken = default)
    {
        factory.Depth++;
        try
        {
            return await configured.ExecuteAsync(state, operation, verifySucceeded, cancellationToken);
        }
        catch (Exception error)
        {
            if (!factory.CanRetry)
                throw;
            var throwOnce = ThrowOnce(error);
            Ambient.Set(null);
            return await configured.ExecuteAsync(state, (context, _, cancellation) =>
            {
                throwOnce();
                return operation(context, state, cancellation);
            }, verifySucceeded, cancellationToken);
        }
        finally
        {
            factory.Depth--;
        }
    }

    private static Action ThrowOnce(Exception error)
    {
        var pending = ExceptionDispatchInfo.Capture(error);
        return () => Interlocked.Exchange(ref pending, null)?.Throw();
    }

    internal sealed class Factory(DbContext context, IExecutionStrategyFactory original)
        : IExecutionStrategyFactory
    {
        public bool IsHandedOver { get; set; }

        // How many of the work's strategies are executing. Only the outermost may retry.
        public int Depth { get; set; }

        public bool CanRetry =>
            IsHandedOver && Depth == 1 && context.Database.CurrentTransaction == null;

        // EF Core suspends only the strategies that derive from its own class.
        public IExecutionStrategy Create()
        {
            var strategy = original.Create();
            return strategy is ExecutionStrategy ? new HandoverStrategy(strategy, this) : strategy;
        }
    }

    // Only a subclass may set ExecutionStrategy.Current.
    private abstract class Ambient(DbContext context) : ExecutionStrategy(context, 0, TimeSpan.Zero)
    {
        public static void Set(ExecutionStrategy? strategy) => Current = strategy;
    }
}

using System.Reflection;
using Microsoft.EntityFrameworkCore;
using Microsoft.EntityFrameworkCore.Storage;
using Microsoft.Extensions.DependencyInjection;
using Npgsql;

namespace IdemInbox;

/// <summary>Registers a runner, a consumer or a relay that works with EF Core.</summary>
public static class ContextConsumer
{
    /// <summary>
    /// Like <see cref="IdemInboxServices.AddIdemInboxConsumer"/>. Each transaction gets a new scoped context, whose
    /// changes are saved after the handler. No NpgsqlDataSource has to be registered.
    /// </summary>
    public static IServiceCollection AddIdemInboxConsumer<TContext>(
        this IServiceCollection services, string name, Func<TContext, InboxWork, CancellationToken, Task> handler,
        Action<IServiceProvider, InboxConsumerOptions>? configure = null)
        where TContext : DbContext =>
        services.AddConsumer(name, ContextsFor(name, handler), configure);

    /// <summary>
    /// Registers an <see cref="InboxRunner"/> with its name as the service key. Each try gets a new
    /// scoped context, whose changes are saved after the handler.
    /// </summary>
    public static InboxRunnerBuilder AddIdemInboxRunner<TContext>(
        this IServiceCollection services, string name,
        Func<TContext, InboxWork, CancellationToken, Task> handler,
        Action<IServiceProvider, InboxRunnerOptions>? configure = null)
        where TContext : DbContext =>
        services.AddRunner(
            name, ContextsFor(name, handler), InboxRunnerServices.Options(configure));

    /// <summary>The same with a handler class, whose constructor can ask for the context.</summary>
    public static InboxRunnerBuilder AddIdemInboxRunner<TContext, THandler>(
        this IServiceCollection services, string name,
        Action<IServiceProvider, InboxRunnerOptions>? configure = null)
        where TContext : DbContext where THandler : class, IInboxHandler
    {
        var handler = services.AddHandler<THandler>();
        return services.AddIdemInboxRunner<TContext>(
            name, (_, work, cancellation) => handler(work, cancellation), configure);
    }

    /// <summary>
    /// Like <see cref="InboxRelayServices.AddIdemInboxRelay"/>, on the context's connections.
    /// </summary>
    public static InboxRelayBuilder AddIdemInboxRelay<TContext>(
        this IServiceCollection services, string name,
        Action<IServiceProvider, InboxRelayOptions>? configure = null)
        where TContext : DbContext =>
        services.AddRelay(name, ContextsFor<TContext>(
            name, (_, work, cancellation) => InboxRelay.NoHandler(work, cancellation)), configure);

    private static Func<IServiceProvider, IDriver> ContextsFor<TContext>(
        string name, Func<TContext, InboxWork, CancellationToken, Task> handler)
        where TContext : DbContext
    {
        ArgumentNullException.ThrowIfNull(handler);
        return provider =>
            provider.GetService<IServiceProviderIsService>()?.IsService(typeof(TContext)) == false
                ? throw new InvalidOperationException($"Consumer '{name}' needs AddDbContext<{typeof(TContext).Name}>().")
                : new Contexts<TContext>(provider, handler);
    }

    private sealed class Contexts<TContext>(IServiceProvider services, Func<TContext, InboxWork, CancellationToken, Task> handler)
        : IDriver where TContext : DbContext
    {
        public MethodInfo HandlerMethod => handler.Method;

        public string ConnectionString
        {
            get
            {
                var scope = services.CreateAsyncScope();
                try
                {
                    var context = scope.ServiceProvider.GetRequiredService<TContext>();
                    return context.Database.GetDbConnection().ConnectionString;
                }
                finally
                {
                    // The context may depend on services that can only be disposed asynchronously.
                    scope.DisposeAsync().AsTask().GetAwaiter().GetResult();
                }
            }
        }

        public async Task<T> UseAsync<T>(Func<NpgsqlConnection, Task<T>> use, CancellationToken cancellation)
        {
            await using var scope = services.CreateAsyncScope();
            var result = default(T)!;
            await InboxOfDbContext.WithConnectionAsync(
                scope.ServiceProvider.GetRequiredService<TContext>(), async connection => result = await use(connection), cancellation);
            return result;
        }

        public async Task CommitAsync(ConsumerTransaction work, CancellationToken cancellation)
        {
            await using var scope = services.CreateAsyncScope();
            var context = scope.ServiceProvider.GetRequiredService<TContext>();
            await new SingleTry(context).ExecuteAsync(async () =>
            {
                await using var transaction = await ContextTransaction.BeginAsync(context, cancellation);
                using var origins = new EntityOrigins(context);
                using var entities = new BatchEntities(context, origins);
                transaction.Hold(await work(transaction.Connection, async pending =>
                {
                    entities.BeforeMessage();
                    try
                    {
                        await handler(context, new(pending, transaction.Connection, scope.ServiceProvider), cancellation);
                        await transaction.SaveAsync(cancellation);
                    }
                    catch (Exception error) when (!cancellation.IsCancellationRequested)
                    {
                        entities.RefuseIfHeld();    // which may have caused the error
                        if (error.Find<DbUpdateConcurrencyException>() is { } cause)
                            OptimisticErrors.Diagnose(cause, pending.Message, origins);
                        throw;
                    }
                }));
                entities.RefuseIfHeld();
                await transaction.CommitAsync(cancellation);
            });
        }
    }

    // Suspends EnableRetryOnFailure(), because the consumer decides what is repeated.
    private sealed class SingleTry(DbContext context) : ExecutionStrategy(context, 0, TimeSpan.Zero)
    {
        protected override bool ShouldRetryOn(Exception exception) => false;
    }
}

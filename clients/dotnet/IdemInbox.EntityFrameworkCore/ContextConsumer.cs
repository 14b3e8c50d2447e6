using Microsoft.EntityFrameworkCore;
using Microsoft.EntityFrameworkCore.Storage;
using Microsoft.Extensions.DependencyInjection;
using Npgsql;

namespace IdemInbox;

/// <summary>Registers an <see cref="InboxConsumer"/> whose handler works with EF Core.</summary>
public static class ContextConsumer
{
    /// <summary>
    /// Like <see cref="IdemInboxServices.AddIdemInboxConsumer"/>. Each transaction gets a new scoped context, whose
    /// changes are saved after the handler. No NpgsqlDataSource has to be registered.
    /// </summary>
    public static IServiceCollection AddIdemInboxConsumer<TContext>(
        this IServiceCollection services, string name, Func<TContext, InboxWork, CancellationToken, Task> handler,
        Action<IServiceProvider, InboxConsumerOptions>? configure = null) where TContext : DbContext
    {
        ArgumentNullException.ThrowIfNull(handler);
        return services.AddConsumer(name, provider =>
            provider.GetService<IServiceProviderIsService>()?.IsService(typeof(TContext)) == false
                ? throw new InvalidOperationException($"Consumer '{name}' needs AddDbContext<{typeof(TContext).Name}>().")
                : new Contexts<TContext>(provider, handler), configure);
    }

    private sealed class Contexts<TContext>(IServiceProvider services, Func<TContext, InboxWork, CancellationToken, Task> handler)
        : IConsumerDatabase where TContext : DbContext
    {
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
                var handled = 0;
                transaction.Hold(await work(transaction.Connection, async pending =>
                {
                    // A query returns a tracked entity as it was loaded, even if an earlier
                    // message of the batch has since changed its row with ExecuteUpdate().
                    if (handled++ > 0)
                        context.ChangeTracker.Clear();
                    await handler(context, new(pending, transaction.Connection, scope.ServiceProvider), cancellation);
                    await transaction.SaveAsync(cancellation);
                }));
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

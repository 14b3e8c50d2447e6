using System.Reflection;
using Microsoft.EntityFrameworkCore;
using Microsoft.EntityFrameworkCore.Infrastructure;
using Microsoft.EntityFrameworkCore.Storage;
using Microsoft.Extensions.DependencyInjection;
using Npgsql;

namespace IdemInbox;

// The connections and the handler of a runner, a consumer or a relay that is registered with a DbContext.
internal sealed class ContextDriver<TContext>(
    IServiceProvider services, Func<TContext, InboxWork, CancellationToken, Task> handler)
    : IDriver where TContext : DbContext
{
    public UnsavedContextGuard? Guard { get; init; }

    // Whether EnableRetryOnFailure() applies to connecting. It would hide an outage from a runner.
    public bool RetriesConnecting { get; init; }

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
        var context = scope.ServiceProvider.GetRequiredService<TContext>();
        await (RetriesConnecting
            ? context.Database.OpenConnectionAsync(cancellation)
            : context.GetService<IRelationalConnection>().OpenAsync(cancellation));
        try
        {
            return await use((NpgsqlConnection)context.Database.GetDbConnection());
        }
        finally
        {
            await context.Database.CloseConnectionAsync();
        }
    }

    public async Task CommitAsync(ConsumerTransaction work, CancellationToken cancellation)
    {
        ContextEvents.Hide();
        await using var scope = services.CreateAsyncScope();
        var context = scope.ServiceProvider.GetRequiredService<TContext>();
        try
        {
            await CommitAsync(scope, context, work, cancellation);
        }
        catch
        {
            ContextPools.Withdraw(context);
            throw;
        }
    }

    private async Task CommitAsync(
        AsyncServiceScope scope, TContext context, ConsumerTransaction work, CancellationToken cancellation)
    {
        await new SingleTry(context).ExecuteAsync(async () =>
        {
            await using var transaction = await ContextTransaction.BeginAsync(context, cancellation);
            using var origins = new EntityOrigins(context);
            using var entities = new BatchEntities(context, origins);
            var watch = Guard == null ? null : new UnsavedContextGuard.Watch(
                Guard, new(context), other => ((DbContext)other).WorksOn(transaction.Connection));
            transaction.Hold(await work(transaction.Connection, async pending =>
            {
                entities.BeforeMessage();
                try
                {
                    var given = new InboxWork(pending, transaction.Lent, scope.ServiceProvider);
                    Task HandleAsync() =>
                        transaction.Lent.RunAsync(pending, () => handler(context, given, cancellation), cancellation);
                    await (watch?.RunAsync(given, HandleAsync) ?? HandleAsync());
                    await transaction.SaveAsync(cancellation);
                }
                catch (Exception error) when (!cancellation.IsCancellationRequested)
                {
                    entities.RefuseIfHeld();    // which may have caused the error
                    if (error.Find<DbUpdateConcurrencyException>() is { } cause)
                        await OptimisticErrors.DiagnoseAsync(cause, pending.Message, origins, cancellation);
                    throw;
                }
            }));
            entities.RefuseIfHeld();
            await transaction.CommitAsync(cancellation);
        });
    }

    // Suspends EnableRetryOnFailure(), because the consumer decides what is repeated.
    private sealed class SingleTry(DbContext context) : ExecutionStrategy(context, 0, TimeSpan.Zero)
    {
        protected override bool ShouldRetryOn(Exception exception) => false;
    }
}

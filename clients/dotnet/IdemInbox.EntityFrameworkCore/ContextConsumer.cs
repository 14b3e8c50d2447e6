using Microsoft.EntityFrameworkCore;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Logging;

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
        where TContext : DbContext
    {
        ArgumentNullException.ThrowIfNull(handler);
        return services.AddConsumer(name, (provider, options) =>
            new ContextDriver<TContext>(Require<TContext>(provider, name), handler)
            {
                Guard = options.AllowUnsavedChanges
                    ? null : new(services, name, provider.GetRequiredService<ILogger<InboxConsumer>>()),
                RetriesConnecting = true,
            }, configure);
    }

    /// <summary>
    /// Registers an <see cref="InboxRunner"/> with its name as the service key. Each try gets a new
    /// scoped context, whose changes are saved after the handler.
    /// </summary>
    public static InboxRunnerBuilder AddIdemInboxRunner<TContext>(
        this IServiceCollection services, string name,
        Func<TContext, InboxWork, CancellationToken, Task> handler,
        Action<IServiceProvider, InboxRunnerOptions>? configure = null)
        where TContext : DbContext
    {
        ArgumentNullException.ThrowIfNull(handler);
        return services.AddRunner(name, (provider, options) =>
            new ContextDriver<TContext>(Require<TContext>(provider, name), handler)
            {
                Guard = options.AllowUnsavedChanges
                    ? null : new(services, name, provider.GetRequiredService<ILogger<InboxRunner>>()),
            }, InboxRunnerServices.Options(configure));
    }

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
        services.AddRelay(name, provider => new ContextDriver<TContext>(Require<TContext>(provider, name),
            (_, work, cancellation) => InboxRelay.NoHandler(work, cancellation)), configure);

    private static IServiceProvider Require<TContext>(IServiceProvider provider, string name) =>
        provider.GetService<IServiceProviderIsService>()?.IsService(typeof(TContext)) == false
            ? throw new InvalidOperationException($"Consumer '{name}' needs AddDbContext<{typeof(TContext).Name}>().")
            : provider;
}

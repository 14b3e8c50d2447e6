// Wolverine as its documentation has it: a queue of RabbitMQ is "inline" unless one says otherwise;
// its durable inbox deduplicates, with EF Core's transactional middleware in the handler's transaction.
using IdemInbox;
using JasperFx.Core;
using Microsoft.EntityFrameworkCore;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Hosting;
using Microsoft.Extensions.Logging;
using Npgsql;
using Wolverine;
using Wolverine.EntityFrameworkCore;
using Wolverine.ErrorHandling;
using Wolverine.Persistence;
using Wolverine.Postgresql;
using Wolverine.RabbitMQ;

namespace Frameworks;

public static class ReserveByEfCoreHandler
{
    public static Task Handle(Reserve message, StockContext context) => context.ReserveAsync(message);
}

public static class WithWolverine
{
    public static Task IdemInboxAsync(int handlers) =>
        StartAsync(typeof(ReserveByEfCoreHandler), options =>
        {
            options.Services.AddStockContext();
            options.Policies.AddMiddleware(typeof(IdemInboxMiddleware<StockContext>));
            Listen(options).ListenerCount(handlers);
        });

    public static Task InlineAsync(int handlers) =>
        StartAsync(typeof(ReserveByEfCoreHandler), options =>
        {
            KeepMessages(options);
            Listen(options).ListenerCount(handlers);
        });

    public static Task DurableAsync(int handlers) =>
        StartAsync(typeof(ReserveByEfCoreHandler), options =>
        {
            KeepMessages(options);
            Listen(options).UseDurableInbox().MaximumParallelMessages(handlers);
        });

    private static void KeepMessages(WolverineOptions options)
    {
        options.PersistMessagesWithPostgresql(Stock.Database);
        options.Services.AddDbContextWithWolverineIntegration<StockContext>(context => context.UseNpgsql(Stock.Database));
        options.UseEntityFrameworkCoreTransactions();
        options.Policies.AutoApplyTransactions(IdempotencyStyle.Eager);
    }

    private static RabbitMqListenerConfiguration Listen(WolverineOptions options) =>
        options.ListenToRabbitQueue(Stock.Queue).DefaultIncomingMessage<Reserve>();

    // the server is restarting; without a policy the message would be a dead letter
    private static bool IsTransient(Exception error) =>
        error is NpgsqlException { IsTransient: true } || error.InnerException is { } inner && IsTransient(inner);

    private static async Task StartAsync(Type handler, Action<WolverineOptions> configure)
    {
        var host = Host.CreateApplicationBuilder();
        host.Logging.SetMinimumLevel(LogLevel.Critical);
        host.UseWolverine(options =>
        {
            options.Discovery.DisableConventionalDiscovery().IncludeType(handler);
            options.UseRabbitMq(Stock.Broker).AutoProvision();
            options.OnException(IsTransient).RetryWithCooldown(100.Milliseconds(), 1.Seconds(), 5.Seconds());
            configure(options);
        });
        await host.Build().StartAsync();
    }
}

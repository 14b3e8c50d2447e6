// How the packages commit a DbContext that has a transaction interceptor. CommitHookTests has the swallowed errors.
using System.Data.Common;
using IdemInbox;
using Microsoft.EntityFrameworkCore;
using Microsoft.EntityFrameworkCore.Diagnostics;
using Microsoft.EntityFrameworkCore.Storage;
using Microsoft.Extensions.Logging;
using Npgsql;
using Events = Microsoft.EntityFrameworkCore.Diagnostics.IDiagnosticsLogger<Microsoft.EntityFrameworkCore.DbLoggerCategory.Database.Transaction>;

namespace Packages;

public class InterceptedCommitTests(PortableEdition edition) : RunnerBase(edition)
{
    static readonly AsyncLocal<List<string>> Steps = new();

    // Behind a pooler, such a query would have to wait for another server connection.
    [Fact]
    public async Task No_query_follows_the_commit()
    {
        Steps.Value = [];
        await using var pool = new NpgsqlDataSourceBuilder(Server.Name).UseLoggerFactory(new StepLog()).Build();
        Assert.Equal(Outcome.Claimed, await ProcessAsync(new DbContextOptionsBuilder().UseNpgsql(pool), []));
        Assert.Equal(["committing", "query", "COMMIT", "committed"], Steps.Value.SkipWhile(step => step != "committing"));
    }

    // A pooler may send a lone SELECT to a replica.
    [Fact]
    public async Task After_the_commit_of_a_subclass_one_batch_asks_inside_a_transaction()
    {
        Steps.Value = [];
        await using var pool = new NpgsqlDataSourceBuilder(Server.Name).UseLoggerFactory(new StepLog()).Build();
        var options = new DbContextOptionsBuilder().UseNpgsql(pool).ReplaceService<IRelationalTransactionFactory, AnnouncingFactory>();
        Assert.Equal(Outcome.Claimed, await ProcessAsync(options, []));
        Assert.Equal(["COMMIT", "BEGIN and query", "committed", "announced"], Steps.Value.SkipWhile(step => step != "COMMIT"));
    }

    [Theory]
    [InlineData(false, "1", "committing committed")]
    [InlineData(false, "1", "committing committed", "COMMIT")]
    [InlineData(false, "1", "committing committed", "COMMIT AND CHAIN")]
    [InlineData(false, "1", "committing committed", "COMMIT AND CHAIN", "SELECT 1 / 0")]
    [InlineData(false, "", "committing failed", "SELECT 1 / 0")]
    [InlineData(false, "", "committing failed", "ROLLBACK AND CHAIN")]
    [InlineData(true, "1", "committing committed announced")]
    [InlineData(true, "", "committing failed", "SELECT 1 / 0")]
    public async Task The_outcome_is_the_servers(bool isSubclass, string orders, string steps, params string[] statements)
    {
        Steps.Value = [];
        var options = new DbContextOptionsBuilder().UseNpgsql(Server.Name);
        if (isSubclass)
            options.ReplaceService<IRelationalTransactionFactory, AnnouncingFactory>();
        var error = await Record.ExceptionAsync(() => ProcessAsync(options, statements));
        Assert.Equal((orders, steps), (await Orders(), string.Join(" ", Steps.Value)));
        Assert.Equal(orders == "", error is InvalidOperationException);
    }

    async Task<Outcome> ProcessAsync(DbContextOptionsBuilder options, string[] statements)
    {
        await using var context = new DbContext(options.AddInterceptors(new Hook(statements)).Options);
        return await context.ProcessAsync(new(1, Name) { Schema = Edition.Schema },
            () => context.Database.ExecuteSqlRawAsync(Edition.Insert(Name, 1)));
    }

    // Swallows the statements' errors. If it has committed, it suppresses the commit.
    sealed class Hook(string[] statements) : DbTransactionInterceptor
    {
        public override async ValueTask<InterceptionResult> TransactionCommittingAsync(
            DbTransaction transaction, TransactionEventData eventData, InterceptionResult result,
            CancellationToken cancellationToken = default)
        {
            Steps.Value!.Add("committing");
            foreach (var statement in statements)
                await Record.ExceptionAsync(() => eventData.Context!.Database.ExecuteSqlRawAsync(statement));
            return statements is ["COMMIT"] ? InterceptionResult.Suppress() : result;
        }

        public override async Task TransactionCommittedAsync(
            DbTransaction transaction, TransactionEndEventData eventData, CancellationToken cancellationToken = default) =>
            Steps.Value!.Add("committed");

        public override async Task TransactionFailedAsync(
            DbTransaction transaction, TransactionErrorEventData eventData, CancellationToken cancellationToken = default) =>
            Steps.Value!.Add("failed");
    }

    sealed class AnnouncingFactory(RelationalTransactionFactoryDependencies dependencies) : RelationalTransactionFactory(dependencies)
    {
        public override RelationalTransaction Create(
            IRelationalConnection connection, DbTransaction inner, Guid id, Events events, bool isOwned) =>
            new Announcing(connection, inner, id, events, isOwned, Dependencies.SqlGenerationHelper);
    }

    sealed class Announcing(
        IRelationalConnection connection, DbTransaction inner, Guid id, Events events, bool isOwned, ISqlGenerationHelper sql)
        : RelationalTransaction(connection, inner, id, events, isOwned, sql)
    {
        public override async Task CommitAsync(CancellationToken cancellation = default)
        {
            await base.CommitAsync(cancellation);
            Steps.Value!.Add("announced");
        }
    }

    // What Npgsql sends.
    sealed class StepLog : ILoggerFactory, ILogger
    {
        public void Log<TState>(LogLevel logLevel, EventId eventId, TState state, Exception? exception, Func<TState, Exception?, string> formatter)
        {
            if (eventId.Id == NpgsqlEventId.CommittedTransaction)
                Steps.Value?.Add("COMMIT");
            else if (eventId.Id == NpgsqlEventId.ExecutingCommand)
                Steps.Value?.Add(formatter(state, exception).Contains("BEGIN", StringComparison.Ordinal) ? "BEGIN and query" : "query");
        }

        public bool IsEnabled(LogLevel logLevel) => logLevel >= LogLevel.Debug;

        public IDisposable? BeginScope<TState>(TState state) where TState : notnull => null;

        public ILogger CreateLogger(string categoryName) => this;

        public void AddProvider(ILoggerProvider provider) => throw new NotSupportedException();

        public void Dispose()
        {
        }
    }
}

using System.Data.Common;
using Microsoft.EntityFrameworkCore;
using Microsoft.EntityFrameworkCore.Diagnostics;
using Npgsql;

namespace Packages;

// EF Core's hooks in the last save and in the commit. The one that Next names runs Action, once.
// The packages commit in another way if an interceptor sees commits.
public sealed class CommitHooks(bool seesCommits) : SaveChangesInterceptor, IDbCommandInterceptor
{
    public const string OfCommit = "TransactionCommitting";

    public static readonly string[] OfSave = ["SavingChanges", "ReaderExecuting", "StateChanged", "SavedChanges", "SavedChanges event"];

    public string? Next { get; set; }

    public Action<DbContext> Action { get; set; } = SwallowError;

    // Whether that hook also suppresses the commit.
    public bool Suppresses { get; init; }

    public int Commits { get; private set; }

    public static void SwallowError(DbContext context)
    {
        using var audit = new NpgsqlCommand("SELECT 1 / 0", (NpgsqlConnection)context.Database.GetDbConnection());
        Assert.Throws<PostgresException>(() => audit.ExecuteNonQuery());
    }

    public void AddTo(DbContextOptionsBuilder options) =>
        options.AddInterceptors(seesCommits ? [this, new Commit(this)] : [this]);

    public override async ValueTask<InterceptionResult<int>> SavingChangesAsync(
        DbContextEventData eventData, InterceptionResult<int> result, CancellationToken cancellationToken = default)
    {
        var context = eventData.Context!;
        context.ChangeTracker.StateChanged += (_, _) => At("StateChanged", context);
        context.SavedChanges += (_, _) => At("SavedChanges event", context);
        At("SavingChanges", context);
        return result;
    }

    public async ValueTask<InterceptionResult<DbDataReader>> ReaderExecutingAsync(
        DbCommand command, CommandEventData eventData, InterceptionResult<DbDataReader> result,
        CancellationToken cancellationToken = default)
    {
        At("ReaderExecuting", eventData.Context!);
        return result;
    }

    public override async ValueTask<int> SavedChangesAsync(
        SaveChangesCompletedEventData eventData, int result, CancellationToken cancellationToken = default)
    {
        At("SavedChanges", eventData.Context!);
        return result;
    }

    void At(string hook, DbContext context)
    {
        if (hook != Next)
            return;
        Next = null;
        Action(context);
    }

    sealed class Commit(CommitHooks hooks) : DbTransactionInterceptor
    {
        public override async ValueTask<InterceptionResult> TransactionCommittingAsync(
            DbTransaction transaction, TransactionEventData eventData, InterceptionResult result,
            CancellationToken cancellationToken = default)
        {
            var suppresses = hooks is { Suppresses: true, Next: OfCommit };
            hooks.At(OfCommit, eventData.Context!);
            return suppresses ? InterceptionResult.Suppress() : result;
        }

        public override async Task TransactionCommittedAsync(
            DbTransaction transaction, TransactionEndEventData eventData, CancellationToken cancellationToken = default) =>
            hooks.Commits++;
    }
}

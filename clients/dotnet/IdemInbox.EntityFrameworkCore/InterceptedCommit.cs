using System.Diagnostics;
using Microsoft.EntityFrameworkCore;
using Microsoft.EntityFrameworkCore.Diagnostics;
using Microsoft.EntityFrameworkCore.Infrastructure;
using Microsoft.EntityFrameworkCore.Storage;
using Npgsql;

namespace IdemInbox;

// Commits a transaction that has interceptors, and throws if one of them has aborted it or suppressed the commit.
//
// It raises EF Core's events itself, so that it can ask the server between the interceptors and COMMIT. Behind
// a pooler, CommitCheck's query after COMMIT blocks a thread until it gets another server connection.
internal static class InterceptedCommit
{
    // A subclass may do more in its own CommitAsync().
    public static bool CanReplaceCommitOf(IDbContextTransaction transaction) =>
        transaction.GetType() == typeof(RelationalTransaction);

    // The context keeps the transaction until the caller disposes of it.
    public static async Task RunAsync(
        DbContext context, IDbContextTransaction transaction, string xid, bool allowsDryRun, CancellationToken cancellation)
    {
        var events = context.GetService<IDiagnosticsLogger<DbLoggerCategory.Database.Transaction>>();
        var connection = context.GetService<IRelationalConnection>();
        var (inner, id, start) = (transaction.GetDbTransaction(), transaction.TransactionId, DateTimeOffset.UtcNow);
        var began = Stopwatch.GetTimestamp();
        TimeSpan Elapsed() => Stopwatch.GetElapsedTime(began);
        try
        {
            var decision = await events.TransactionCommittingAsync(connection, inner, id, start, cancellation);
            // A failed transaction accepts no query, so then the check has to follow its end.
            var checksFirst = NpgsqlInternals.CanCommit((NpgsqlConnection)connection.DbConnection);
            if (checksFirst && await StatusAsync(connection, xid, cancellation) is "aborted")
                throw CommitCheck.Unconfirmed();
            // If an interceptor has ended the transaction, the status tells how.
            if (!decision.IsSuppressed && inner.IsOn(connection.DbConnection) && ClaimTransaction.IsOpen(inner))
                await CommitTimer.CommitAsync(inner, cancellation);
            if ((!checksFirst || (decision.IsSuppressed && !allowsDryRun))
                && await StatusAsync(connection, xid, cancellation) is not "committed")
                throw CommitCheck.Unconfirmed();
            await events.TransactionCommittedAsync(connection, inner, id, start, Elapsed(), cancellation);
        }
        catch (Exception error)
        {
            await events.TransactionErrorAsync(connection, inner, id, "Commit", error, start, Elapsed(), cancellation);
            throw;
        }
    }

    // An interceptor that has rolled the context back has also closed its connection.
    private static async Task<object?> StatusAsync(IRelationalConnection connection, string xid, CancellationToken cancellation)
    {
        await connection.OpenAsync(cancellation);
        try
        {
            return await CommitStatus.AskAsync((NpgsqlConnection)connection.DbConnection, xid, cancellation);
        }
        finally
        {
            await connection.CloseAsync();
        }
    }
}

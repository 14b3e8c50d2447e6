using System.Transactions;
using Microsoft.Extensions.Logging;
using Npgsql;

namespace IdemInbox;

/// <summary>
/// Runs one consumer's handler once per message, and turns each failure into a verdict for the broker. Dead letters
/// are stored in the database, from where <see cref="RunAsync"/> retries them. Thread-safe.
/// </summary>
public sealed partial class InboxConsumer
{
    private const int ConflictRetries = 10, DefaultAttempts = 3;
    private static readonly TimeSpan LongestPause = TimeSpan.FromSeconds(5);

    // Since when a message has had transient errors. Static, so that it outlasts a short-lived consumer.
    private static readonly RecentKeys<(string Consumer, string Id)> Failing = new(10_000);

    private readonly IDriver database;
    private readonly InboxConsumerOptions options;
    private readonly ILogger logger;
    private readonly ConsumerLog log;
    private readonly LetterStore letters;
    private int failedCalls;
    private bool refusesBatches;

    /// <summary>For an application without a host; others call AddIdemInboxConsumer().</summary>
    /// <param name="database">The database with the inbox.</param>
    /// <param name="name">The subscriber's name.</param>
    /// <param name="handler">Does the work of new messages and of retries.</param>
    /// <param name="logger">Gets every verdict other than a clean Ack.</param>
    /// <param name="options">Null uses the defaults.</param>
    public InboxConsumer(NpgsqlDataSource database, string name, InboxHandler handler, ILogger logger, InboxConsumerOptions? options = null)
        : this(new DataSourceDriver(database, handler, null), name, logger, options ?? new())
    {
    }

    internal InboxConsumer(IDriver database, string name, ILogger logger, InboxConsumerOptions options)
    {
        ArgumentNullException.ThrowIfNull(name);
        ArgumentNullException.ThrowIfNull(logger);
        (this.database, Name, this.options) = (database, name, options.Validated(name));
        (this.logger, log) = (logger, new(logger, name));
        letters = new(new UntimedTransactions(database), name, options.Schema);
    }

    /// <summary>The subscriber's name.</summary>
    public string Name { get; }

    /// <summary>Runs the handler if the message is new, commits, and publishes what it sent.</summary>
    /// <remarks>
    /// A mismatch, an invalid id, an <see cref="InvalidMessageException"/> or an error of SQLSTATE class 22 or 54
    /// makes the message Dead, and it is never retried. Any other outcome or error of the claim, or a
    /// <see cref="RetryLaterException"/>, leads to Retry without a limit. A transient error, such as a timeout or
    /// HTTP 408, 429 or 502 to 504, leads to Retry until RetryFor has passed. Once the handler has otherwise used
    /// up its Attempts, the message is Dead, and <see cref="RunAsync"/> retries it later.
    /// </remarks>
    /// <exception cref="InvalidOperationException">In a TransactionScope, the inbox is too old, or the handler committed.</exception>
    public async Task<InboxResult> HandleAsync(ConsumedMessage message, CancellationToken cancellation = default) =>
        (await HandleBatchAsync([message], cancellation))[0];

    /// <summary>The same with one commit for all. After a failure, each half is processed separately.</summary>
    /// <returns>One result per message, in order.</returns>
    /// <exception cref="InvalidOperationException">In a TransactionScope, or the handler committed.</exception>
    public async Task<IReadOnlyList<InboxResult>> HandleBatchAsync(
        IReadOnlyList<ConsumedMessage> messages, CancellationToken cancellation = default)
    {
        RefuseAmbientTransaction();
        if (messages.Any(message => message.Key != null))
            log.KeyIgnored();
        PendingMessage[] all = [.. messages.Select(message => new PendingMessage(message, Name, options))];
        for (int start = 0, end = 1; end <= all.Length; end++)
            if (end == all.Length || !all[end].SharesClaimWith(all[end - 1]))
            {
                await DecideAsync(all[start..end], cancellation);
                start = end;
            }
        foreach (var pending in all)
        {
            if (pending.Result.Verdict != Verdict.Retry)
            {
                Failing.Remove((Name, pending.Message.Id));
                Copied.Remove((Name, pending.Message.Id));
            }
            log.Report(pending);
        }
        if (Array.Exists(all, pending => pending.CommittedByHandler))
            throw ClaimTransaction.Ended();
        var results = Array.ConvertAll(all, pending => pending.Result);
        await PauseAsync(results, cancellation);
        return results;
    }

    /// <summary>
    /// Retries due dead letters, up to five at once, and sweeps if there is a publisher, until it is cancelled.
    /// Errors are logged. AddIdemInboxConsumer() runs this in a hosted service. Any number of processes may do so.
    /// </summary>
    /// <exception cref="InvalidOperationException">The inbox is too old.</exception>
    public Task RunAsync(CancellationToken cancellation)
    {
        RefuseAmbientTransaction();
        return OwnLoopWork.RunAsync(database, Name, logger, options, cancellation);
    }

    /// <summary>Gives each dead letter that is due one try with the handler.</summary>
    /// <param name="limit">Takes at most this many.</param>
    /// <param name="cancellation">A letter that was taken and not tried is due again.</param>
    /// <returns>How many were processed.</returns>
    public async Task<int> RetryDueAsync(int limit = 100, CancellationToken cancellation = default)
    {
        ArgumentOutOfRangeException.ThrowIfNegative(limit);
        RefuseAmbientTransaction();
        return await OwnLoopWork.RetryDueAsync(database, Name, logger, options, limit, cancellation);
    }

    /// <summary>Publishes the due messages that have been unsent for that long, and returns their number.</summary>
    /// <exception cref="AggregateException">Some could not be published, and stay stored.</exception>
    public Task<int> SweepAsync(TimeSpan olderThan, CancellationToken cancellation = default)
    {
        RefuseAmbientTransaction();
        if (options.Publisher == null)
            throw new InvalidOperationException("The consumer has no Publisher.");
        return OwnLoopWork.SweepAsync(database, Name, options with { SweepAfter = olderThan }, cancellation);
    }

    // Ack would not mean committed.
    private static void RefuseAmbientTransaction()
    {
        if (Transaction.Current != null)
            throw new InvalidOperationException("An InboxConsumer commits its own transactions and cannot run inside a TransactionScope.");
    }

    private async Task DecideAsync(PendingMessage[] run, CancellationToken cancellation)
    {
        if (run.Length > 1 && refusesBatches)
        {
            await DecideEachAsync(run, cancellation);
            return;
        }
        var first = run[0];
        for (var failures = 0; await TryCommitAsync(run, cancellation) is { } error;)
        {
            if (error is BatchRefusedException)
            {
                if (!Interlocked.Exchange(ref refusesBatches, true))
                    log.BatchRefused(error.Message);
                await DecideEachAsync(run, cancellation);
                return;
            }
            var (kind, claimed) = (error.Kind(), first.Outcome != null);
            if (run.Length > 1 && CommitGuard.WasTriggered(error))
            {
                await ParkAndRepeatOthersAsync(run, error, cancellation);
                return;
            }

            // Only the handler's errors and invalid data say anything about a message. Every clock is started.
            var blameless = !claimed ? kind != ErrorKind.Invalid
                : kind == ErrorKind.LostConnection && run.Count(HasTimeLeft) == run.Length;
            if (run.Length > 1 && !blameless)
            {
                // Halving finds the culprit without savepoints, even if it fails at the commit.
                await DecideAsync(run[..(run.Length / 2)], cancellation);
                await DecideAsync(run[(run.Length / 2)..], cancellation);
                return;
            }
            if (blameless || kind == ErrorKind.Later || (IsWorthWaiting(first, kind) && HasTimeLeft(first)))
            {
                Array.ForEach(run, pending => pending.Result = new(Verdict.Retry, Error: error));
                await KeepCopiesAsync(run, error, cancellation);
                return;
            }
            if (!claimed && first.FallBackToBytes())
                continue;
            if (kind == ErrorKind.Invalid || ++failures >= (options.Attempts ?? DefaultAttempts))
            {
                first.Result = await DeadLetterAsync(first, error, cancellation);
                return;
            }
            await Task.Delay(options.Pause * failures, cancellation);
        }
        await SettleAsync(run, cancellation);
    }

    // Halving would run the handler again that has ended the batch's transaction. It keeps its place, for a stream's sake.
    private async Task ParkAndRepeatOthersAsync(PendingMessage[] run, Exception error, CancellationToken cancellation)
    {
        var place = Array.FindIndex(run, pending => pending.HasEndedTransaction);
        if (place < 0 || CommitGuard.RefusedCommit(error))
            throw ClaimTransaction.Ended(error);
        if (place > 0)
            await DecideAsync(run[..place], cancellation);
        run[place].Result = await DeadLetterAsync(run[place], error, cancellation);
        if (place + 1 < run.Length)
            await DecideAsync(run[(place + 1)..], cancellation);
    }

    // As in a batch, a claim that fails decides for the rest, which would each wait for the same timeout.
    private async Task DecideEachAsync(PendingMessage[] run, CancellationToken cancellation)
    {
        PendingMessage? tried = null;
        foreach (var pending in run)
        {
            if (tried is { Outcome: null, Result.Verdict: Verdict.Retry })
            {
                pending.Result = tried.Result;
                continue;
            }
            await DecideAsync([pending], cancellation);
            tried = pending;
        }
    }

    private bool IsWorthWaiting(PendingMessage pending, ErrorKind kind) =>
        kind is ErrorKind.Transient or ErrorKind.LostConnection
        || (kind == ErrorKind.Other && pending.Message.Stream != null && options.Attempts == null);

    private bool HasTimeLeft(PendingMessage pending) =>
        Failing.Add((Name, pending.Message.Id)).Age < options.RetryFor;

    // Returns the error, if any. A transaction that met a conflict is repeated.
    private async Task<Exception?> TryCommitAsync(PendingMessage[] run, CancellationToken cancellation)
    {
        for (var conflicts = 1; ; conflicts++)
        {
            foreach (var pending in run)
                (pending.Outcome, pending.Value) = (null, null);
            using (var trace = InboxTrace.Start(run[0], run.Length))
                try
                {
                    await database.CommitAsync((connection, handle) => WorkAsync(connection, run, handle, cancellation), cancellation);
                    foreach (var pending in run)
                        trace.Record(pending.Outcome!.Value);
                    return null;
                }
                catch (BatchRefusedException refusal)
                {
                    trace.SkipCounting();
                    return refusal;
                }
                catch (Exception error) when (error is not OldInboxException && !cancellation.IsCancellationRequested)
                {
                    trace.Fail(error);
                    if (!error.IsConflict() || conflicts > ConflictRetries)
                    {
                        foreach (var pending in run.Where(pending => pending.Outcome == Outcome.Claimed))
                            pending.Error = error;
                        return error;
                    }
                }
            await Task.Delay(Random.Shared.Next(1 << conflicts), cancellation);
        }
    }

    private async Task<IClaim?> WorkAsync(
        NpgsqlConnection connection, PendingMessage[] run, Func<PendingMessage, Task> handle, CancellationToken cancellation)
    {
        var needs = options.Publisher == null ? Needs.Messages : Needs.Messages | Needs.Outbox;
        await Installation.CheckOnceAsync(connection, run[0], needs, cancellation);
        var outcomes = await PendingMessage.ClaimAsync(connection, run, cancellation);
        for (var i = 0; i < run.Length; i++)
            run[i].Outcome = outcomes[i];
        var claimed = Array.FindAll(run, pending => pending.Outcome == Outcome.Claimed);
        var guarded = claimed.Length > 0 && run.Length > 1;
        if (guarded)
            await CommitGuard.SetAsync(connection, cancellation);
        foreach (var pending in claimed)
            try
            {
                await handle(pending);
            }
            catch (Exception error) when (ClaimTransaction.WasEnded(error))
            {
                pending.HasEndedTransaction = true;
                throw;
            }
        if (guarded)
            await CommitGuard.RemoveAsync(connection, cancellation);
        return claimed.FirstOrDefault();
    }

    // Turns committed outcomes into verdicts. Retrying is safe for any future outcome.
    private async Task SettleAsync(PendingMessage[] run, CancellationToken cancellation)
    {
        Exception? streamError = null;
        foreach (var pending in run)
        {
            pending.Result = pending.Outcome switch
            {
                Outcome.Mismatch => await DeadLetterAsync(pending, null, cancellation),
                not (Outcome.Claimed or Outcome.Duplicate) => new(Verdict.Retry, pending.Outcome),
                _ when streamError != null => new(Verdict.Retry, Error: streamError),
                _ => await PublishAsync(pending, cancellation),
            };
            if (pending.Message.Stream != null && pending.Result.Verdict == Verdict.Retry)
                streamError ??= pending.Result.Error;
        }
    }

    private async Task<InboxResult> PublishAsync(PendingMessage pending, CancellationToken cancellation)
    {
        // A duplicate after a failed try: the error may have followed the commit, as that of an EF Core interceptor does.
        var error = pending.Outcome == Outcome.Duplicate ? pending.Error : null;
        try
        {
            if (options.Publisher is { } publish)
                error = await database.PublishAsync(pending, publish.Within(options.PublishTimeout), cancellation) ?? error;
            return new(Verdict.Ack, pending.Outcome, error, pending.Value);
        }
        catch (Exception failure) when (!cancellation.IsCancellationRequested)
        {
            return new(Verdict.Retry, Error: failure, Value: pending.Value);
        }
    }

    private async Task<InboxResult> DeadLetterAsync(PendingMessage pending, Exception? error, CancellationToken cancellation)
    {
        try
        {
            return await letters.StoreAsync(pending, error, cancellation);
        }
        catch (Exception failure) when (!cancellation.IsCancellationRequested)
        {
            return new(Verdict.Retry, Error: error == null ? failure : new AggregateException("The dead letter was not stored.", failure, error));
        }
    }

    // A broker may redeliver at once. Any Ack resets the pause, so one bad message does not slow down the others.
    private Task PauseAsync(InboxResult[] results, CancellationToken cancellation)
    {
        if (Array.Exists(results, result => result.Verdict == Verdict.Ack))
            Volatile.Write(ref failedCalls, 0);
        if (!Array.Exists(results, result => result.Verdict == Verdict.Retry))
            return Task.CompletedTask;
        var failed = Array.Exists(results, result => result is { Verdict: Verdict.Retry, Error: { } error } && error.Kind() != ErrorKind.Later);
        var pause = options.Pause * (1 << (failed ? Math.Clamp(Interlocked.Increment(ref failedCalls) - 1, 0, 20) : 0));
        return Task.Delay(TimeSpan.FromTicks(Math.Min(pause.Ticks, Math.Max(options.Pause.Ticks, LongestPause.Ticks))), cancellation);
    }
}

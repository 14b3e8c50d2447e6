using Microsoft.AspNetCore.Http;
using Microsoft.EntityFrameworkCore;
using Microsoft.EntityFrameworkCore.Storage;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Logging;
using Microsoft.Extensions.Options;
using Npgsql;

namespace IdemInbox;

// What a handler can work on while its request holds the key.
internal sealed record HeldKey(NpgsqlConnection Connection, ClaimOutbox Outbox);

// Claims the key, runs the handler, commits, and only then responds.
internal sealed partial class IdempotentEndpoint(Lazy<HandlerContext?> handlerContext, IdempotencyKeyOptions options)
{
    public async Task InvokeAsync(HttpContext http, RequestDelegate handler)
    {
        if (http.Request.Method is "GET" or "HEAD" or "OPTIONS")
            await handler(http);
        else
            await (await RespondAsync(http, handler)).ExecuteAsync(http);
    }

    private async Task<IResult> RespondAsync(HttpContext http, RequestDelegate handler)
    {
        if (RequestIdentity.Key(http.Request) is not { } key)
            return Results.Problem(statusCode: 400, title: "Idempotency-Key is missing or malformed",
                detail: "Send one Idempotency-Key header with 1 to 255 printable ASCII characters in double quotes.");
        var claim = await ClaimOfAsync(http, key);
        var context = handlerContext.Value?.Resolve(http.RequestServices);

        CapturedResponse? response = null;
        Outcome outcome;
        try
        {
            outcome = await ProcessAsync(http, context, claim, async connection =>
            {
                var offered = new Lazy<HeldKey>(() => new(connection, new(connection, claim)));
                http.Features.Set(offered);
                response = await ResponseBuffer.CaptureAsync(http, handler);
                // ASP.NET Core stops writing without an error when the client leaves; never store half a body.
                http.RequestAborted.ThrowIfCancellationRequested();
                if (!options.IsFinal(response.Status))
                    throw new RollbackException();
                if (context == null && !offered.IsValueCreated)
                    LogUnused(Log(http), claim.Consumer);
                return response;
            });
        }
        catch (RollbackException)
        {
            return response!;
        }
        finally
        {
            http.Features.Set<Lazy<HeldKey>>(null);
        }

        if (options.Publisher != null && outcome is Outcome.Claimed or Outcome.Duplicate)
            await PublishAsync(http, context, claim, options.Publisher);
        switch (outcome)
        {
            case Outcome.Claimed:
                return response!;
            case Outcome.Duplicate:
                http.Response.Headers["Idempotent-Replayed"] = "true";
                return CapturedResponse.FromJson(await LoadAsync(http, context, claim)) ?? Results.Problem(
                    statusCode: 410, title: "The response is not available",
                    detail: "The request with this Idempotency-Key was processed, but its response was not kept.");
            case Outcome.Mismatch:
                return Results.Problem(statusCode: 422, title: "Idempotency-Key was used for a different request",
                    detail: "A retry must have the same URL and body. Use a new key for a new request.");
            default:
                http.Response.Headers.RetryAfter = "1";
                return Results.Problem(statusCode: 409, title: "A request with this Idempotency-Key is in progress",
                    detail: "Retry later with the same key.");
        }
    }

    private async Task<Claim> ClaimOfAsync(HttpContext http, string key)
    {
        if (options.Caller(http) is not { Length: > 0 } caller)
            throw new InvalidOperationException(
                "An Idempotency-Key needs a caller. Add RequireAuthorization(), or set IdempotencyKeyOptions.Caller.");
        return new(RequestIdentity.MessageId(http.Request, caller, key), options.Consumer!,
            await RequestIdentity.ContentAsync(http.Request, http.RequestAborted), MaxWait: TimeSpan.Zero)
        {
            Schema = http.RequestServices.GetRequiredService<IOptions<IdemInboxOptions>>().Value.Schema,
        };
    }

    private async Task<Outcome> ProcessAsync(
        HttpContext http, DbContext? context, Claim claim, Func<NpgsqlConnection, Task<CapturedResponse>> work)
    {
        if (context == null)
            return await DataSource(http).ProcessAsync(
                claim, async connection => await StoreAsync(http, connection, claim, await work(connection)), http.RequestAborted);
        try
        {
            return await new SingleTry(context).ExecuteAsync(() => InboxOfDbContext.ProcessOnceAsync(context, claim, async transaction =>
            {
                var response = await work(transaction.Connection);
                await transaction.EndWorkAsync();
                if (options.UnsavedChanges == UnsavedChanges.Save)
                    await transaction.SaveAsync(http.RequestAborted);
                else
                    CheckUnsaved(http, context, claim.Consumer);
                await StoreAsync(http, transaction.Connection, claim, response);
            }, http.RequestAborted));
        }
        catch
        {
            context.ChangeTracker.Clear();      // later middleware must not save a failed request's changes
            throw;
        }
    }

    // Throws unless the options say what becomes of the changes that the handler has left.
    private void CheckUnsaved(HttpContext http, DbContext context, string consumer)
    {
        string entities;
        try
        {
            entities = string.Join(", ", context.ChangeTracker.Entries().Where(entry => entry.State != EntityState.Unchanged)
                .Select(entry => entry.Metadata.DisplayName()).Distinct().Order(StringComparer.Ordinal));
        }
        catch (InvalidOperationException error) when (error is not ObjectDisposedException)
        {
            entities = $"an entity ({error.Message})";     // EF Core refuses some changes as it detects them, as of a key
        }
        if (entities == "")
            return;
        if (options.UnsavedChanges != UnsavedChanges.Discard)
            throw new InvalidOperationException(
                $"{consumer} left changes to {entities} that may or may not be meant to be saved, so the request is rolled back. " +
                "Call SaveChanges(), or set IdempotencyKeyOptions.UnsavedChanges to Save, or to Discard if they only shape the response.");
        LogUnsaved(Log(http), consumer, entities);
    }

    // The work has committed, so a failure here must not look like a failed request.
    private static async Task PublishAsync(
        HttpContext http, DbContext? context, Claim claim, Func<IServiceProvider, UnsentMessagePublisher> publisher)
    {
        // A broker that does not answer must not hold every request and its connection.
        using var timeout = CancellationTokenSource.CreateLinkedTokenSource(http.RequestAborted);
        timeout.CancelAfter(http.RequestServices.GetRequiredService<IOptions<IdemInboxOptions>>().Value.PublishTimeout);
        Task Publish(NpgsqlConnection connection) => new ClaimOutbox(connection, claim).PublishAsync(
            (message, _) => publisher(http.RequestServices).CallAsync(message, timeout.Token).WaitAsync(timeout.Token),
            http.RequestAborted);
        try
        {
            await using var own = context == null ? await DataSource(http).OpenConnectionAsync(http.RequestAborted) : null;
            await (own != null ? Publish(own) : InboxOfDbContext.WithConnectionAsync(context!, Publish, http.RequestAborted));
        }
        catch (Exception error)
        {
            LogUnsent(Log(http), claim.Consumer, error);
        }
    }

    // A response over idem_inbox.max_result must not undo the work: every retry would fail the same way.
    private static async Task StoreAsync(HttpContext http, NpgsqlConnection connection, Claim claim, CapturedResponse response)
    {
        foreach (var stored in response.Fallbacks())
        {
            await using var batch = connection.CreateBatch();
            batch.BatchCommands.Add(new("SAVEPOINT idem_inbox_response"));
            batch.BatchCommands.Add(new($"SELECT {Sql.Prefix(claim.Schema)}idem_finish($1)")
            {
                Parameters = { Sql.Jsonb(stored.ToJson()) },
            });
            try
            {
                await batch.ExecuteNonQueryAsync(http.RequestAborted);
                return;
            }
            catch (PostgresException error) when (error.SqlState == PostgresErrorCodes.ProgramLimitExceeded)
            {
                await connection.ScalarAsync("ROLLBACK TO idem_inbox_response", [], http.RequestAborted);
                LogTooLarge(Log(http), claim.Consumer);
            }
        }
    }

    private static async Task<string?> LoadAsync(HttpContext http, DbContext? context, Claim claim)
    {
        await using var own = context == null ? await DataSource(http).OpenConnectionAsync(http.RequestAborted) : null;
        await using var transaction = context == null ? null : await context.Database.BeginTransactionAsync(http.RequestAborted);
        var connection = own ?? (NpgsqlConnection)context!.Database.GetDbConnection();
        return await connection.ScalarAsync($"SELECT {Sql.Prefix(claim.Schema)}idem_result($1, $2)::text",
            [Sql.Id(claim.MessageId), Sql.Text(claim.Consumer)], http.RequestAborted) as string;
    }

    private static ILogger Log(HttpContext http) => http.RequestServices.GetRequiredService<ILogger<IdempotentEndpoint>>();

    private static NpgsqlDataSource DataSource(HttpContext http) => http.RequestServices.GetRequiredService<NpgsqlDataSource>();

    [LoggerMessage(LogLevel.Warning, "A response of {Consumer} exceeds idem_inbox.max_result; a retry will not get its body")]
    private static partial void LogTooLarge(ILogger log, string consumer);

    [LoggerMessage(LogLevel.Warning, "{Consumer} left changes to {Entities} that were not saved; " +
        "call SaveChanges() to keep them, or query with AsNoTracking() if they only shape the response")]
    private static partial void LogUnsaved(ILogger log, string consumer, string entities);

    [LoggerMessage(LogLevel.Warning, "A message of {Consumer} was not published, and waits for that consumer's sweeper")]
    private static partial void LogUnsent(ILogger log, string consumer, Exception error);

    [LoggerMessage(LogLevel.Warning,
        "{Consumer} did not use its key's transaction; call GetInboxConnection() or RequireIdempotencyKey<TContext>()")]
    private static partial void LogUnused(ILogger log, string consumer);

    private sealed class RollbackException : Exception;

    // Suspends EnableRetryOnFailure(). An endpoint cannot run twice in one request, so the client retries instead.
    private sealed class SingleTry(DbContext context) : ExecutionStrategy(context, 0, TimeSpan.Zero)
    {
        protected override bool ShouldRetryOn(Exception exception) => false;
    }
}

using Microsoft.AspNetCore.Http;
using Microsoft.EntityFrameworkCore;
using Microsoft.EntityFrameworkCore.Storage;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Logging;
using Microsoft.Extensions.Options;
using Npgsql;

namespace IdemInbox;

// Claims the key, runs the handler, commits, and only then responds.
internal sealed partial class IdempotentEndpoint(RequestDelegate handler, Lazy<Type?> contextType, IdempotencyKeyOptions options)
{
    public async Task InvokeAsync(HttpContext http)
    {
        if (http.Request.Method is "GET" or "HEAD" or "OPTIONS")
            await handler(http);
        else
            await (await RespondAsync(http)).ExecuteAsync(http);
    }

    private async Task<IResult> RespondAsync(HttpContext http)
    {
        if (RequestIdentity.Key(http.Request) is not { } key)
            return Results.Problem(statusCode: 400, title: "Idempotency-Key is missing or malformed",
                detail: "Send one Idempotency-Key header with 1 to 255 printable ASCII characters in double quotes.");
        var claim = await ClaimOfAsync(http, key);
        var context = contextType.Value is { } type ? (DbContext)http.RequestServices.GetRequiredService(type) : null;

        var log = http.RequestServices.GetRequiredService<ILogger<IdempotentEndpoint>>();
        CapturedResponse? response = null;
        Outcome outcome;
        try
        {
            outcome = await ProcessAsync(http, context, claim, async connection =>
            {
                var offered = new Lazy<NpgsqlConnection>(() => connection);
                http.Features.Set(offered);
                response = await ResponseBuffer.CaptureAsync(http, handler);
                // ASP.NET Core stops writing without an error when the client leaves; never store half a body.
                http.RequestAborted.ThrowIfCancellationRequested();
                if (!options.IsFinal(response.Status))
                    throw new RollbackException();
                if (context == null && !offered.IsValueCreated)
                    LogUnused(log, claim.Consumer);
                await StoreAsync(http, connection, claim, response);
            });
        }
        catch (RollbackException)
        {
            return response!;
        }
        finally
        {
            http.Features.Set<Lazy<NpgsqlConnection>>(null);
        }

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

    private static async Task<Outcome> ProcessAsync(
        HttpContext http, DbContext? context, Claim claim, Func<NpgsqlConnection, Task> work)
    {
        if (context == null)
            return await DataSource(http).ProcessAsync(claim, work, http.RequestAborted);
        try
        {
            return await new SingleTry(context).ExecuteAsync(() => InboxOfDbContext.ProcessOnceAsync(
                context, claim, () => work((NpgsqlConnection)context.Database.GetDbConnection()), http.RequestAborted));
        }
        catch
        {
            context.ChangeTracker.Clear();      // later middleware must not save a failed request's changes
            throw;
        }
    }

    // A response over idem_inbox.max_result must not undo the work: every retry would fail the same way.
    private static async Task StoreAsync(HttpContext http, NpgsqlConnection connection, Claim claim, CapturedResponse response)
    {
        await using var batch = connection.CreateBatch();
        batch.BatchCommands.Add(new("SAVEPOINT idem_inbox_response"));
        batch.BatchCommands.Add(new($"SELECT {Sql.Prefix(claim.Schema)}idem_finish($1)")
        {
            Parameters = { Sql.Jsonb(response.ToJson()) },
        });
        try
        {
            await batch.ExecuteNonQueryAsync(http.RequestAborted);
        }
        catch (PostgresException error) when (error.SqlState == PostgresErrorCodes.ProgramLimitExceeded)
        {
            await connection.ScalarAsync("ROLLBACK TO idem_inbox_response", [], http.RequestAborted);
            var log = http.RequestServices.GetRequiredService<ILogger<IdempotentEndpoint>>();
            LogTooLarge(log, claim.Consumer);
        }
    }

    private static async Task<string?> LoadAsync(HttpContext http, DbContext? context, Claim claim)
    {
        await using var own = context == null ? await DataSource(http).OpenConnectionAsync(http.RequestAborted) : null;
        await using var transaction = context == null ? null : await context.Database.BeginTransactionAsync(http.RequestAborted);
        var connection = own ?? (NpgsqlConnection)context!.Database.GetDbConnection();
        return await connection.ScalarAsync($"SELECT {Sql.Prefix(claim.Schema)}idem_result($1, $2)::text",
            [Sql.Value(claim.MessageId), Sql.Text(claim.Consumer)], http.RequestAborted) as string;
    }

    private static NpgsqlDataSource DataSource(HttpContext http) => http.RequestServices.GetRequiredService<NpgsqlDataSource>();

    [LoggerMessage(LogLevel.Warning, "A response of {Consumer} exceeds idem_inbox.max_result; a retry will get status 410")]
    private static partial void LogTooLarge(ILogger log, string consumer);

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

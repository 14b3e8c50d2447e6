using System.Security.Claims;
using System.Text.Json;
using Microsoft.AspNetCore.Http;

namespace IdemInbox;

/// <summary>Settings for an endpoint that requires an Idempotency-Key.</summary>
public sealed class IdempotencyKeyOptions
{
    /// <summary>
    /// Identifies the caller, so that nobody can read another caller's response. The default is the issuer and
    /// value of the authenticated user's name identifier or "sub" claim. Null or empty is an error.
    /// </summary>
    public Func<HttpContext, string?> Caller { get; set; } = AuthenticatedUser;

    /// <summary>
    /// Whether a response with this status is committed and replayed; by default, below 400. Any other
    /// response rolls back and leaves the key free.
    /// </summary>
    public Func<int, bool> IsFinal { get; set; } = status => status < StatusCodes.Status400BadRequest;

    /// <summary>The consumer's name. The default is "http" and the route, so changing the route forgets its keys.</summary>
    public string? Consumer { get; set; }

    /// <inheritdoc cref="IdemInbox.UnsavedChanges"/>
    public UnsavedChanges UnsavedChanges { get; set; } = UnsavedChanges.Fail;

    /// <summary>
    /// Returns the callback that publishes the messages of <see cref="IdempotencyKeyEndpoints.GetInboxOutbox"/> after the
    /// commit. If it fails or exceeds <see cref="IdemInboxOptions.PublishTimeout"/>, the error is logged and the response
    /// stands. What it leaves, or everything without it, waits for the consumer's sweeper.
    /// </summary>
    public Func<IServiceProvider, UnsentMessagePublisher>? Publisher { get; set; }

    private static string? AuthenticatedUser(HttpContext http) =>
        http.User.Identities.Where(identity => identity.IsAuthenticated).SelectMany(identity => identity.Claims)
            .FirstOrDefault(claim => claim.Type is ClaimTypes.NameIdentifier or "sub") is { Value: not "" } user
            ? JsonSerializer.Serialize<string[]>([user.Issuer, user.Value]) : null;
}

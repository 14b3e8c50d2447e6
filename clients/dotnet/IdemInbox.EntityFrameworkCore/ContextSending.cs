using Microsoft.EntityFrameworkCore;

namespace IdemInbox;

/// <summary>Sends messages from a context's own transaction, as in a web request.</summary>
public static class ContextSending
{
    /// <summary>
    /// Stores a message that commits or rolls back with the context's transaction, and returns its
    /// id. It does not save the context's changes. The arguments are those of
    /// <see cref="InboxSending"/>, and the schema defaults to that of AddIdemInbox().
    /// </summary>
    /// <exception cref="InvalidOperationException">No transaction is open.</exception>
    public static async Task<Guid> SendAsync(
        this DbContext context, string sender, string destination, byte[]? body,
        string? headers = null, InboxProperties? properties = null, string? schema = null,
        CancellationToken cancellation = default)
    {
        schema ??= InboxOfDbContext.OptionsOf(context)?.Schema;
        var id = Guid.Empty;
        await InboxOfDbContext.WithConnectionAsync(context, async connection =>
            id = await connection.SendAsync(
                sender, destination, body, headers, properties, schema, cancellation),
            cancellation);
        return id;
    }
}

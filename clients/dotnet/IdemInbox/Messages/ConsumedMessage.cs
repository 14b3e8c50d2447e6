using System.Globalization;
using System.Security.Cryptography;
using System.Text;
using System.Text.Json.Serialization;
using System.Text.Unicode;
using Npgsql;

namespace IdemInbox;

/// <summary>A message for a runner or a consumer. A dead letter keeps all of it.</summary>
public sealed class ConsumedMessage
{
    /// <summary>A message that is recognized by its id.</summary>
    /// <param name="id">A string, Guid, integer or UTF-8 bytes. Without a valid one, the message is dead-lettered.</param>
    /// <param name="body">Up to 16 MB are kept for retries.</param>
    /// <param name="headers">
    /// A retry gets text, bytes, numbers, booleans, dates, Guids, lists and dictionaries back as
    /// they were, and anything else as text.
    /// </param>
    /// <exception cref="ArgumentException">The id has another type.</exception>
    public ConsumedMessage(object? id, byte[]? body, IEnumerable<KeyValuePair<string, object?>>? headers = null)
    {
        Id = IdOf(id);
        Body = body;
        var copy = new Dictionary<string, object?>();
        foreach (var (name, value) in headers ?? [])
            copy[name] = value;
        Headers = copy;
    }

    /// <summary>The id as text, or <c>stream@position</c>. Empty if there is none.</summary>
    public string Id { get; }

    /// <summary>Null if the message has none.</summary>
    public byte[]? Body { get; }

    /// <summary>Of headers with the same name, the last one.</summary>
    public IReadOnlyDictionary<string, object?> Headers { get; }

    /// <summary>The routing key, the type and so on. They are the same on every try.</summary>
    [JsonIgnore]
    public InboxProperties Properties { get => field ?? InboxProperties.None; init; }

    /// <summary>
    /// A runner lets the messages of one key take effect in the order in which it was given them.
    /// Null or empty means unordered.
    /// </summary>
    [JsonIgnore]
    public string? Key { get; init => field = KeyOf(value); }

    /// <summary>
    /// Whether the broker has delivered it before; see <see cref="InboxRunner.HandleAsync"/>. A
    /// runner's handler sees false, and gets <see cref="InboxWork.TryNumber"/> instead.
    /// </summary>
    public bool Redelivered { get; init; }

    /// <summary>Null unless the message is a position of a stream.</summary>
    public string? Stream { get; private init; }

    /// <summary>The position in <see cref="Stream"/>.</summary>
    public long Position { get; private init; }

    internal long? After { get; private init; }

    // A runner with one slot stores this with a redelivery that has no key; see CatchUp.
    internal bool PrecedesFresh { get; set; }

    /// <summary>A position of an ordered stream. The first arguments are those of <see cref="PositionClaim"/>.</summary>
    public static ConsumedMessage AtPosition(
        string stream, long position, long? after, byte[]? body, IEnumerable<KeyValuePair<string, object?>>? headers = null) =>
        new(string.Create(CultureInfo.InvariantCulture, $"{stream}@{position}"), body, headers)
        {
            Stream = stream ?? throw new ArgumentNullException(nameof(stream)),
            Position = position,
            After = after,
        };

    /// <summary>
    /// Converts a value of one of an id's types to a <see cref="Key"/>. One that is no valid id,
    /// because it is binary or too long, is replaced by its hash.
    /// </summary>
    /// <exception cref="ArgumentException">The value has another type.</exception>
    public static string? KeyOf(object? value)
    {
        if (value is null or "" or byte[] { Length: 0 })
            return null;
        var text = IdOf(value, "key");
        return Sql.IsId(text) ? text : "sha256:" + Convert.ToHexStringLower(
            SHA256.HashData(value as byte[] ?? Encoding.UTF8.GetBytes(text)));
    }

    internal static string IdOf(object? id, string what = "id") => id switch
    {
        byte[] bytes => Utf8.IsValid(bytes) ? Encoding.UTF8.GetString(bytes) : "",
        _ when Sql.HasIdType(id) => Convert.ToString(id, CultureInfo.InvariantCulture)!,
        _ => throw new ArgumentException($"A message {what} cannot be of type {id!.GetType()}.", what),
    };

    internal ConsumedMessage With(string id, string? key) =>
        id == Id && key == Key ? this : new(id, Body, Headers) { Properties = Properties, Key = key };
}

/// <summary>Does a message's work in the claim's transaction. Throw to roll it back.</summary>
public delegate Task InboxHandler(InboxWork work, CancellationToken cancellation);

/// <summary>What a handler works with, on a delivery and on a retry alike.</summary>
public sealed class InboxWork
{
    private readonly PendingMessage pending;
    private readonly LentTransaction lent;
    private readonly IServiceProvider? services;

    internal InboxWork(PendingMessage pending, LentTransaction lent, IServiceProvider? services) =>
        (this.pending, this.lent, this.services) = (pending, lent, services);

    /// <summary>The message that has been claimed.</summary>
    public ConsumedMessage Message => pending.Message;

    /// <summary>1 for a delivery. Each try of a stored message gets the next number.</summary>
    public int TryNumber => pending.TryNumber;

    /// <summary>Has the claim's transaction open.</summary>
    public NpgsqlConnection Connection
    {
        get
        {
            HasUsedConnection = true;
            return lent.Connection;
        }
    }

    /// <summary>
    /// The claim's transaction, for a library that needs the object to join it. Do not commit, roll back or dispose
    /// of it: that undoes the work, and the message fails. The first use runs a statement, so no reader may be open.
    /// </summary>
    public NpgsqlTransaction Transaction
    {
        get
        {
            HasUsedConnection = true;
            return lent.Take();
        }
    }

    internal bool HasUsedConnection { get; private set; }

    /// <summary>Stores messages to publish after the commit.</summary>
    public ClaimOutbox Outbox
    {
        get
        {
            pending.HasUsedOutbox = true;
            return new(lent.Connection, pending) { Handler = pending.Handler, Lent = lent };
        }
    }

    /// <summary>A scope that lasts as long as the transaction.</summary>
    public IServiceProvider Services =>
        services ?? throw new InvalidOperationException(
            "Only a handler from AddIdemInboxRunner() or AddIdemInboxConsumer() has services.");

    /// <summary>Becomes <see cref="InboxResult.Value"/> if the work commits.</summary>
    public object? Value { get => pending.Value; set => pending.Value = value; }
}

/// <summary>What to tell the broker.</summary>
public enum Verdict
{
    /// <summary>Have it redelivered. The consumer has already paused.</summary>
    Retry,

    /// <summary>Processed, now or before. Acknowledge.</summary>
    Ack,

    /// <summary>Stored as a dead letter. Acknowledge.</summary>
    Dead,
}

/// <summary>What became of a message.</summary>
/// <param name="Verdict">What to tell the broker.</param>
/// <param name="Outcome">The claim's outcome, or null if the message failed.</param>
/// <param name="Error">Why it failed. With Ack: what failed after the commit, such as a publish that was parked.</param>
/// <param name="Value">What the handler assigned to <see cref="InboxWork.Value"/>.</param>
public readonly record struct InboxResult(Verdict Verdict, Outcome? Outcome = null, Exception? Error = null, object? Value = null);

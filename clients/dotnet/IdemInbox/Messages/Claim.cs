using Npgsql;

namespace IdemInbox;

/// <summary>A message to process once.</summary>
/// <param name="MessageId">A Guid, string or integer. Ids with the same text are the same message.</param>
/// <param name="Consumer">The subscriber's name. Each consumer processes the message once.</param>
/// <param name="Content">The body, to detect an id that is reused. Only its fingerprint is stored.</param>
/// <param name="MaxWait">How long to wait for a concurrent copy. Null leaves it to lock_timeout and the command timeout.</param>
public sealed record Claim(
    object MessageId, string Consumer, string? Content = null, TimeSpan? MaxWait = null) : IClaim
{
    /// <summary>The inbox's schema, unquoted. Null uses the search path.</summary>
    public string? Schema { get; init; }

    (string, NpgsqlParameter[]) IClaim.ToCall(bool strict)
    {
        var prefix = Sql.Prefix(Schema);
        var function = strict ? "idem_claim_strict" : "idem_claim";
        return Content == null && MaxWait == null
            ? ($"{prefix}{function}($1, $2)", [Sql.Id(MessageId), Sql.Text(Consumer)])
            : ($"{prefix}{function}($1, $2, {prefix}idem_fingerprint($3), $4)",
                [Sql.Id(MessageId), Sql.Text(Consumer), Sql.Text(Content), Sql.Interval(MaxWait)]);
    }
}

/// <summary>A position of an ordered stream to process once.</summary>
/// <param name="Stream">The stream's name, such as a topic's id and a partition.</param>
/// <param name="Position">The offset or version number, zero or greater.</param>
/// <param name="Consumer">The subscriber's name.</param>
/// <param name="After">
/// The position seen before this one, so that a skipped message is detected. For a stream's first, it is
/// null if that position is 0, and otherwise -1.
/// </param>
/// <param name="MaxWait">
/// How long to wait for another transaction on the stream. Null leaves it to lock_timeout and the command timeout.
/// </param>
public sealed record PositionClaim(
    string Stream, long Position, string Consumer, long? After, TimeSpan? MaxWait = null) : IClaim
{
    /// <inheritdoc cref="Claim.Schema"/>
    public string? Schema { get; init; }

    object IClaim.MessageId => $"{Stream}@{Position}";

    (string, NpgsqlParameter[]) IClaim.ToCall(bool strict) =>
        ($"{Sql.Prefix(Schema)}idem_claim_position{(strict ? "_strict" : "")}($1, $2, $3, $4, $5)",
            [Sql.Text(Stream), Sql.Bigint(Position), Sql.Text(Consumer), Sql.Bigint(After), Sql.Interval(MaxWait)]);
}

internal interface IClaim
{
    object MessageId { get; }

    string Consumer { get; }

    string? Schema { get; }

    TimeSpan? MaxWait { get; }

    // Whether its statement was prepared, so that those which end it can be too.
    bool IsPrepared => false;

    (string Expression, NpgsqlParameter[] Parameters) ToCall(bool strict);
}

namespace IdemInbox;

/// <summary>The result of a claim, which decides what to tell the broker.</summary>
public enum Outcome
{
    /// <summary>Processed now. Acknowledge.</summary>
    Claimed,

    /// <summary>Processed before. Acknowledge.</summary>
    Duplicate,

    /// <summary>Held by another transaction, or an outcome that this version does not know. Retry later.</summary>
    Busy,

    /// <summary>Another two-phase attempt is running. Retry later.</summary>
    InProgress,

    /// <summary>A two-phase attempt was interrupted; see <see cref="Inbox.ActAsync"/>. Retry later.</summary>
    NeedsReconciliation,

    /// <summary>The id is known with different content. Dead-letter.</summary>
    Mismatch,

    /// <summary>An earlier position of the stream has not been processed. Retry later.</summary>
    OutOfOrder,
}

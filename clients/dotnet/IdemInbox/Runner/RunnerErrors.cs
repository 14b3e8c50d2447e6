namespace IdemInbox;

/// <summary>
/// The runner is stopping, and has neither processed nor stored the message. Leave it
/// unacknowledged.
/// </summary>
public sealed class RunnerStoppingException()
    : OperationCanceledException("The runner is stopping.");

/// <summary>
/// The message was not processed, and the database refuses to store it in any form. Reject it
/// without requeueing.
/// </summary>
public sealed class UnstorableMessageException(
    string? message = null, Exception? innerException = null) : Exception(message, innerException);

namespace IdemInbox;

/// <summary>What a runner or a relay is doing.</summary>
public enum RunnerState
{
    /// <summary>It has not finished starting.</summary>
    Starting,

    /// <summary>It is working, or waiting for messages.</summary>
    Ready,

    /// <summary>The database is away, or refuses its calls. It recovers by itself.</summary>
    WaitingForDatabase,

    /// <summary>One of its sources is not connected to the broker. It recovers by itself.</summary>
    WaitingForBroker,

    /// <summary>
    /// As many handlers and effects as there are slots are still running past their time limit.
    /// </summary>
    Stuck,

    /// <summary>It has been told to stop, or has refused to start.</summary>
    Stopped,
}

/// <summary>The answer to a probe.</summary>
/// <param name="State">What the runner or relay is doing.</param>
/// <param name="Detail">The reason, for an operator. Null if there is nothing to explain.</param>
public sealed record RunnerStatus(RunnerState State, string? Detail = null);

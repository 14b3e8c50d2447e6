namespace IdemInbox;

/// <summary>What happens to the changes that a handler leaves in its DbContext. Those that are not saved are logged.</summary>
public enum UnsavedChanges
{
    /// <summary>
    /// Saves what is clearly meant to be saved, and fails the request for anything else: an assignment after
    /// SaveChanges(), which may only shape the response, an assignment to a column that the request has changed
    /// by other means, such as ExecuteUpdate(), and the changes of a save that failed. The first assignment
    /// that an endpoint saves logs a warning.
    /// </summary>
    Auto = 1,

    /// <summary>Saves them all.</summary>
    Save,

    /// <summary>Saves none. The handler must call SaveChanges().</summary>
    Discard,

    /// <summary>
    /// Drops the changes for which Auto fails, and any assignment to a row that the request has updated by
    /// other means.
    /// </summary>
    AutoByRow,
}

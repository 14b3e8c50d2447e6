namespace IdemInbox;

/// <summary>What happens to the changes that a handler leaves in its DbContext. Those that are not saved are logged.</summary>
public enum UnsavedChanges
{
    /// <summary>
    /// If the handler never called SaveChanges(), saves them, except for assignments to a column
    /// that the request has changed by other means, such as ExecuteUpdate(). The first assignment
    /// that an endpoint saves logs a warning. If it did call SaveChanges(), saves what it added,
    /// removed or passed to Update() afterwards, but neither an assignment, which may only shape
    /// the response, nor the changes of a save that failed.
    /// </summary>
    Auto = 1,

    /// <summary>Saves them all.</summary>
    Save,

    /// <summary>Saves none. The handler must call SaveChanges().</summary>
    Discard,

    /// <summary>
    /// Like Auto, but saves no assignment to any column of a row that the request has updated by
    /// other means.
    /// </summary>
    AutoByRow,
}

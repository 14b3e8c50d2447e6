namespace IdemInbox;

/// <summary>What happens to the changes that a handler leaves in its DbContext.</summary>
public enum UnsavedChanges
{
    /// <summary>The default. The request fails and commits nothing, because the changes may only shape the response.</summary>
    Fail = 1,

    /// <summary>They are saved with the key.</summary>
    Save,

    /// <summary>They are not saved, and a warning names their entities. The handler must call SaveChanges().</summary>
    Discard,
}

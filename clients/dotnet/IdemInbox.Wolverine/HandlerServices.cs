using System.ComponentModel;

namespace IdemInbox;

/// <summary>Lets generated code pass a handler's service scope to the middleware.</summary>
[EditorBrowsable(EditorBrowsableState.Never)]
public sealed class HandlerServices(IServiceProvider scope)
{
    internal IServiceProvider Scope => scope;
}

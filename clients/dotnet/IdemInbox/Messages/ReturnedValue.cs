namespace IdemInbox;

// An effect or a publisher succeeds only by returning nothing. Many clients return their failures, and
// C# converts a Task<T> to the Task that a delegate asks for.
internal static class ReturnedValue
{
    private const string Key = "IdemInbox.ReturnedValue";

    // Pass the application's own task, because a wrapper would hide its type.
    public static async Task RequireNothingAsync(Task call)
    {
        await call;
        if (HasResult(call.GetType()))
            throw new InvalidMessageException(
                "The call returned a value, so its outcome is unknown. Await it in an async method, check the " +
                "provider's answer, throw if it failed, and return nothing.") { Data = { [Key] = true } };
    }

    // That error parks the message, but unlike others of its type, it does not say that nothing happened.
    public static bool IsCauseOf(Exception error) => error is InvalidMessageException && error.Data.Contains(Key);

    // The task of an async method without a result is generic too, but of a private type.
    private static bool HasResult(Type? task) => task != null && (
        task.IsGenericType && task.GetGenericTypeDefinition() == typeof(Task<>)
            ? task.GenericTypeArguments[0].IsVisible : HasResult(task.BaseType));
}

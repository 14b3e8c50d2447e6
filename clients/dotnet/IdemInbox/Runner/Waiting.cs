namespace IdemInbox;

internal static class Waiting
{
    // Whether the task ends in time, with or without an error.
    public static async Task<bool> EndsWithinAsync(
        this Task task, TimeSpan time, CancellationToken cancellation = default)
    {
        await task.WaitAsync(time, cancellation)
            .ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        return task.IsCompleted;
    }
}

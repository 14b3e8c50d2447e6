namespace IdemInbox;

// Shares a runner's slots between deliveries and the retry loop. Thread-safe.
//
// Retries get all idle slots, but at most half while deliveries wait. That half is kept for them
// while they have a backlog, so that the loop can take several letters at once. With 10 slots and
// both kinds waiting, 5 run deliveries, and the others run retries or wait for the next take.
// A single slot alternates.
internal sealed class Slots(int size)
{
    private readonly Lock gate = new();
    private readonly int retriesShare = Math.Max(1, size / 2);
    private readonly Queue<TaskCompletionSource<int>> deliveries = [];
    private TaskCompletionSource<int>? retryLoop;
    private TaskCompletionSource? idle;
    private int delivering, retrying;
    private bool hasBacklog, lastWasRetry;

    public Task AcquireForDeliveryAsync(CancellationToken cancellation) =>
        WaitAsync(deliveries.Enqueue, cancellation);

    // Returns how many slots the loop got, at least one.
    public Task<int> AcquireForRetriesAsync(CancellationToken cancellation) =>
        WaitAsync(waiter => retryLoop = waiter, cancellation);

    public void ReleaseDelivery() => Change(() => delivering--);

    public void ReleaseRetry() => Change(() => retrying--);

    // Returns the slots that a take has left unused. If it used them all, more letters may be due.
    public void EndTake(int unused) =>
        Change(() => (retrying, hasBacklog) = (retrying - unused, unused == 0));

    public Task WhenIdleAsync()
    {
        Change(() => idle ??= new(TaskCreationOptions.RunContinuationsAsynchronously));
        return idle!.Task;
    }

    private async Task<int> WaitAsync(
        Action<TaskCompletionSource<int>> enqueue, CancellationToken cancellation)
    {
        cancellation.ThrowIfCancellationRequested();
        var waiter =
            new TaskCompletionSource<int>(TaskCreationOptions.RunContinuationsAsynchronously);
        Change(() => enqueue(waiter));
        if (waiter.Task.IsCompleted)
            return await waiter.Task;
        using (cancellation.Register(() => waiter.TrySetCanceled(cancellation)))
            return await waiter.Task;
    }

    private void Change(Action change)
    {
        lock (gate)
        {
            change();
            while (deliveries.TryPeek(out var first) && first.Task.IsCanceled)
                deliveries.Dequeue();
            GrantToRetries();
            GrantToDeliveries();
            if (delivering + retrying == 0)
                idle?.TrySetResult();
        }
    }

    private void GrantToRetries()
    {
        var count = size - delivering - retrying;
        if (deliveries.Count > 0)
            count = size == 1 && lastWasRetry ? 0 : Math.Min(count, retriesShare - retrying);
        else if (!hasBacklog)
            count = Math.Min(count, retriesShare);  // a mere poll leaves room for new deliveries
        if (count > 0 && retryLoop?.TrySetResult(count) == true)
            (retryLoop, retrying, lastWasRetry) = (null, retrying + count, true);
    }

    private void GrantToDeliveries()
    {
        var forRetries = Math.Max(retrying, hasBacklog ? size / 2 : 0);
        while (delivering + forRetries < size && deliveries.TryDequeue(out var waiter))
            if (waiter.TrySetResult(1))
                (delivering, lastWasRetry) = (delivering + 1, false);
    }
}

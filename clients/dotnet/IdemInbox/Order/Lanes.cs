namespace IdemInbox;

// A queue of callers for each key, in which only the first has its turn. Thread-safe.
internal sealed class Lanes
{
    private readonly Dictionary<string, LinkedList<TaskCompletionSource>> lanes = [];

    // Without a key, the place is in no lane and always has its turn.
    public Place Join(string? key)
    {
        if (key == null)
            return default;
        var turn = new TaskCompletionSource(TaskCreationOptions.RunContinuationsAsynchronously);
        lock (lanes)
        {
            if (!lanes.TryGetValue(key, out var lane))
            {
                lanes[key] = lane = [];
                turn.SetResult();
            }
            return new(this, key, lane.AddLast(turn));
        }
    }

    private void Leave(string key, LinkedListNode<TaskCompletionSource> node, bool failsTheRest)
    {
        lock (lanes)
        {
            if (node.List is not { } lane)
                return;
            while (failsTheRest && node.Next is { } behind)
            {
                lane.Remove(behind);
                behind.Value.SetCanceled();
            }
            lane.Remove(node);
            if (lane.First is { } first)
                first.Value.TrySetResult();
            else
                lanes.Remove(key);
        }
    }

    // Disposing leaves the lane, and may be repeated.
    public readonly struct Place(Lanes? lanes, string key, LinkedListNode<TaskCompletionSource> node)
        : IDisposable
    {
        public bool IsWaiting => lanes != null && !node.Value.Task.IsCompleted;

        public async Task WaitAsync(CancellationToken waiting)
        {
            if (lanes == null)
                return;
            await node.Value.Task.EndsWithinAsync(Timeout.InfiniteTimeSpan, waiting);
            waiting.ThrowIfCancellationRequested();
            if (node.Value.Task.IsCanceled)
                throw new InvalidOperationException(
                    "An earlier message with the same key was neither processed nor stored. " +
                    "Have both delivered again.");
        }

        // Leaves, and makes those behind fail too, so that they do not overtake this message.
        public void Fail() => lanes?.Leave(key, node, failsTheRest: true);

        public void Dispose() => lanes?.Leave(key, node, failsTheRest: false);
    }
}

using System.Diagnostics;

namespace IdemInbox;

// A set of limited size that drops its oldest key, and knows each key's age and how often it was
// added. Thread-safe.
internal sealed class RecentKeys<T>(int capacity) where T : notnull
{
    private readonly OrderedDictionary<T, (long Since, int Times)> keys = [];

    public (TimeSpan Age, int Times) Add(T key)
    {
        lock (keys)
        {
            var (since, times) = keys.GetValueOrDefault(key, (Stopwatch.GetTimestamp(), 0));
            keys[key] = (since, times + 1);
            if (keys.Count > capacity)
                keys.RemoveAt(0);
            return (Stopwatch.GetElapsedTime(since), times + 1);
        }
    }

    public bool Contains(T key)
    {
        lock (keys)
            return keys.ContainsKey(key);
    }

    public void Remove(T key)
    {
        lock (keys)
            keys.Remove(key);
    }

    public T[] ToArray()
    {
        lock (keys)
            return [.. keys.Keys];
    }
}

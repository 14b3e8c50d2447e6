using System.Diagnostics;

namespace IdemInbox;

// A set of limited size that drops its oldest key, and knows each key's age. Thread-safe.
internal sealed class RecentKeys<T>(int capacity) where T : notnull
{
    private readonly OrderedDictionary<T, long> since = [];

    // Returns how long the key has been there.
    public TimeSpan Add(T key)
    {
        lock (since)
        {
            if (since.TryAdd(key, Stopwatch.GetTimestamp()) && since.Count > capacity)
                since.RemoveAt(0);
            return Stopwatch.GetElapsedTime(since[key]);
        }
    }

    public void Remove(T key)
    {
        lock (since)
            since.Remove(key);
    }

    public T[] ToArray()
    {
        lock (since)
            return [.. since.Keys];
    }
}

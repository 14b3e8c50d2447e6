namespace Bookstore;

// Sends mails and charges cards: outside the database, where nothing rolls back. The key is the
// request's idempotency key. A good provider would also refuse to execute a key again; this one
// does not, so that the story shows what the inbox does.
class Provider
{
    readonly List<(string Key, string Request)> executed = [];

    public Mark Before { get; } = new();
    public Mark After { get; } = new();
    public string Answer { get; private set; } = "";

    public async Task ExecuteAsync(string key, string request)
    {
        await Before.ReachedAsync();
        executed.Add((key, request));
        await After.ReachedAsync();
    }

    public Task<bool> WasExecutedAsync(string key)
    {
        var known = Executions(key) > 0;
        Answer = known ? "executed" : "not found";
        return Task.FromResult(known);
    }

    public int Executions(string key) => executed.Count(e => e.Key == key);
}

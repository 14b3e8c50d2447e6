// The rule of the warning about crowded slots, and which of a runner's calls count towards it.
using System.Collections;
using System.Collections.Concurrent;
using System.Reflection;
using IdemInbox;

namespace Packages;

public class CrowdingTests
{
    [Fact]
    public void Slots_are_crowded_only_beyond_half_a_minute_each()
    {
        Assert.False(TwoSlotsAreCrowded((0, 20), (0, 20), (20, 20)));
        Assert.True(TwoSlotsAreCrowded((0, 20), (0, 20), (20, 20), (20, 1)));
    }

    [Fact]
    public void One_outage_with_a_long_timeout_is_not_crowding() =>
        Assert.False(TwoSlotsAreCrowded((0, 600), (0, 600)));

    [Fact]
    public void Failures_add_up_only_within_a_minute()
    {
        Assert.True(TwoSlotsAreCrowded((0, 30), (30, 30), (59, 1)));
        Assert.False(TwoSlotsAreCrowded((0, 30), (30, 30), (60, 30), (119, 30)));
        Assert.True(TwoSlotsAreCrowded((0, 30), (60, 30), (90, 30), (119, 1)));
    }

    // Each failure is the second at which it ended, and the seconds for which its slot had waited.
    private static bool TwoSlotsAreCrowded(params (int EndedAt, int Waited)[] failures)
    {
        var clock = new Clock();
        var crowding = new Crowding(2, clock);
        var wasCrowded = false;
        foreach (var (endedAt, waited) in failures)
        {
            clock.Seconds = endedAt;
            wasCrowded |= crowding.AddFailure(TimeSpan.FromSeconds(waited));
        }
        return wasCrowded;
    }

    private sealed class Clock : TimeProvider
    {
        public int Seconds { get; set; }

        public override long TimestampFrequency => 1;

        public override long GetTimestamp() => Seconds;
    }
}

public class CrowdingOfARunner(PortableEdition edition) : RunnerBase(edition)
{
    [Theory]
    [InlineData("email", true, 1)]
    [InlineData("email", false, 0)]
    [InlineData("out", true, 0)]
    public async Task Slow_calls_stay_in_the_slot_and_only_an_effects_failures_count(
        string destination, bool firstFails, int warnings)
    {
        var wasLeased = new ConcurrentQueue<bool>();
        async Task CallAsync(UnsentMessage message, CancellationToken cancellation)
        {
            if (firstFails && message.IncomingId == "1")
                throw new RetryLaterException();
            wasLeased.Enqueue(await Ask($"SELECT taken FROM idem_outbox WHERE id = '{message.Id}'") is true);
        }

        var runner = Runner((work, token) => work.Outbox.SendTextAsync(destination, "", null, token), options =>
        {
            (options.Publisher, options.PublishTimeout) = (CallAsync, Patience);
            options.Effects = new Dictionary<string, InboxEffect> { ["email"] = new(CallAsync) };
        });
        AllowNoTime(runner, destination);
        await runner.HandleAsync(Order(1));
        // After a slow failure, the dispatcher has the destination until a call succeeds.
        await runner.HandleAsync(Order(2));
        await Until("SELECT count(*) = 0 FROM idem_outbox JOIN idem_consumer USING (consumer_id) " +
            "WHERE name = $consumer AND error IS NULL");
        wasLeased.Clear();
        await runner.HandleAsync(Order(3));
        Assert.Equal((warnings, false), (Lines("crowding the slots").Length, Assert.Single(wasLeased)));
    }

    // Counts the destination's time against zero slots, so that any call that counts causes the warning.
    private static void AllowNoTime(InboxRunner runner, string destination)
    {
        var byDestination = (IDictionary)FieldOf(FieldOf(FieldOf(runner, "deliveries"), "<outbox>P"), "crowding");
        byDestination[destination] = Activator.CreateInstance(byDestination["email"]!.GetType(), 0, TimeProvider.System);
    }

    private static object FieldOf(object owner, string name) =>
        owner.GetType().GetField(name, BindingFlags.Instance | BindingFlags.NonPublic)!.GetValue(owner)!;
}

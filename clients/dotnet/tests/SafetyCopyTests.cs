// When the copy that InboxConsumer stores before the verdict Retry becomes due.
using IdemInbox;

namespace Packages;

public class SafetyCopyTests(ExtensionEdition edition) : VerdictsBase(edition)
{
    [Fact]
    public async Task Each_redelivery_postpones_the_copy_even_once_it_is_listed()
    {
        var early = Consumer(Throws(new RetryLaterException()));
        var retrying = Consumer((_, _) => Task.CompletedTask);
        for (var delivery = 1; delivery <= 12; delivery++)
        {
            await early.HandleAsync(Message("a"));
            await Ask("SELECT idem_age('3 min')");
            Assert.Equal(0, await retrying.RetryDueAsync());
        }
        await Ask("SELECT idem_age('2 min')");
        Assert.Equal(1, await retrying.RetryDueAsync());
    }

    [Theory]
    [InlineData(0)]
    [InlineData(long.MaxValue)]
    public async Task The_copy_outlasts_the_longest_pause_whatever_RetryFor_is(long ticks)
    {
        await Consumer(Throws(new RetryLaterException()), options => options.RetryFor = new(ticks))
            .HandleAsync(Message("a"));
        Assert.Equal(true, await Ask("""
            SELECT due_at > last_at + '9 s' FROM idem_letter JOIN idem_consumer USING (consumer_id)
            WHERE name = $consumer
            """));
    }

    [Fact]
    public async Task A_message_that_then_fails_is_retried_on_the_schedule()
    {
        await Consumer(Throws(new RetryLaterException())).HandleAsync(Message("a"));
        await Consumer(Throws(new FormatException())).HandleAsync(Message("a"));
        await Ask("SELECT idem_age('1 min')");
        Assert.Equal(1, await Consumer((_, _) => Task.CompletedTask).RetryDueAsync());
    }
}

// ActAsync() in a runner's handler.
using IdemInbox;

namespace Packages;

public class RunnerActOnExtension(ExtensionEdition edition, PortableEdition other)
    : RunnerActTests(edition, other);

public class RunnerActOnPortable(PortableEdition edition, ExtensionEdition other)
    : RunnerActTests(edition, other);

public abstract class RunnerActTests(Edition edition, Edition other) : RunnerBase(edition)
{
    int acts;

    [Theory]
    [InlineData("delivery")]
    [InlineData("received")]
    [InlineData("failed")]
    public async Task It_does_not_wait_for_the_handlers_own_claim(string kind)
    {
        if (kind == "failed")
            await Ask("SELECT idem_fail(1, $consumer, 'earlier', 'body'), idem_replay($consumer)");
        var thrown = new TaskCompletionSource<Exception?>();
        var runner = Runner(
            async (_, _) => thrown.SetResult(await Record.ExceptionAsync(() => ActAsync(Server, Name))));
        await (kind == "failed" ? runner.StartAsync() : runner.HandleAsync(Order(1, kind == "received")));
        Assert.Contains("effects", (await thrown.Task.WaitAsync(Patience))?.Message);
        Assert.Equal(0, acts);
    }

    [Fact]
    public async Task Another_consumer_or_inbox_still_works_with_one_warning()
    {
        await Runner(async (_, _) =>
        {
            await ActAsync(Server, Name + " mail");
            await ActAsync(other, Name);
            Assert.Equal(Outcome.Duplicate, await ActAsync(other, Name));
        }).HandleAsync(Order(1));
        Assert.Equal((2, ""), (acts, await States()));
        Assert.Contains("effects", Assert.Single(Logged).Text);
    }

    [Fact]
    public async Task A_task_that_outlives_its_handler_is_not_inside_it()
    {
        Task<Outcome>? later = null;
        await Runner(async (_, _) => later = Task.Run(async () =>
        {
            await Gate.Task;
            return await ActAsync(Server, Name);
        })).HandleAsync(Order(1));
        Gate.SetResult();
        Assert.Equal(Outcome.Duplicate, await later!);
        Assert.Empty(Logged);
    }

    [Fact]
    public async Task A_handler_that_goes_on_without_its_side_effect_commits_and_is_logged()
    {
        await Ask("SELECT idem_begin(1, $consumer || ' mail', lease => '1 hour')::text");
        await Runner(async (work, token) =>
        {
            if (await ActAsync(Server, Name + " mail") == Outcome.InProgress)
                await Reserves(work, token);
        }).HandleAsync(Order(1));
        Assert.Equal(("1", 0), (await Orders(), acts));
        Assert.Single(Lines("message '1' was handled although ActAsync() did not perform"));
    }

    Task<Outcome> ActAsync(Edition inbox, string consumer) => inbox.Source.ActAsync(
        new(1, consumer) { Schema = Edition.Schema }, async () => acts++, async () => false);
}

// ActAsync() in a handler, and its lease.
using IdemInbox;
using Microsoft.EntityFrameworkCore;
using Microsoft.Extensions.DependencyInjection;
using Npgsql;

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
    public async Task Another_consumer_or_inbox_works()
    {
        await Runner(async (_, _) =>
        {
            await ActAsync(Server, Name + " mail");
            await ActAsync(other, Name);
        }).HandleAsync(Order(1));
        Assert.Equal((2, ""), (acts, await States()));
        Assert.Empty(Logged);
    }

    [Fact]
    public async Task Each_effect_of_a_message_needs_an_id_of_its_own()
    {
        List<Outcome> outcomes = [];
        await Runner(async (work, cancellation) =>
        {
            foreach (var effect in "email sms email".Split())
                outcomes.Add(await Server.Source.ActAsync(new($"{work.Message.Id}/{effect}", Name + " mail") { Schema = Edition.Schema },
                    async () => acts++, wasDone: null, cancellation: cancellation));
        }).HandleAsync(Order(1));
        Assert.Equal([Outcome.Claimed, Outcome.Claimed], outcomes);
        Assert.Contains("another consumer", string.Join(' ', Logged));
        Assert.Equal(2, acts);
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

    [Theory]
    [InlineData("runner")]
    [InlineData("consumer")]
    [InlineData("ProcessAsync")]
    [InlineData("DbContext")]
    public async Task A_handler_cannot_go_on_without_its_side_effect(string entry)
    {
        await Ask("SELECT idem_begin(1, $consumer || ' mail', lease => '1 hour')::text");
        async Task Work(NpgsqlConnection connection)
        {
            await ActAsync(Server, Name + " mail");
            await Reserve(connection, 1);
        }
        var context = Services.GetRequiredService<Bookstore.BookstoreContext>();
        var error = await Record.ExceptionAsync(() => entry switch
        {
            "runner" => Runner((work, _) => Work(work.Connection)).HandleAsync(Order(1)),
            "consumer" => Consumer((work, _) => Work(work.Connection)).HandleAsync(Order(1)),
            "ProcessAsync" => Client.ProcessAsync(new(1, Name), Work),
            _ => context.ProcessAsync(new(1, Name), () => Work((NpgsqlConnection)context.Database.GetDbConnection())),
        });
        Assert.Equal(("", 0), (await Orders(), acts));
        Assert.Contains("neither performed its side effect nor found it done (InProgress)", error?.Message ?? (string?)await Errors());
    }

    [Theory]
    [InlineData(false)]
    [InlineData(true)]
    public async Task The_lease_is_renewed_while_the_side_effect_runs(bool isConsumersLease)
    {
        await Ask("SELECT idem_register($consumer, lease => '3 s')");
        var outcome = await Client.ActAsync(new(1, Name), async () =>
        {
            await Until("SELECT clock_timestamp() > received_at + '4 s' FROM idem_status(1, $consumer)");
            Assert.Equal(Outcome.InProgress, await ActAsync(Server, Name));
        }, null, isConsumersLease ? null : TimeSpan.FromSeconds(3));
        Assert.Equal((Outcome.Claimed, 0), (outcome, acts));
    }

    Task<Outcome> ActAsync(Edition inbox, string consumer) => inbox.Source.ActAsync(
        new(1, consumer) { Schema = Edition.Schema }, async () => acts++, async () => false);
}

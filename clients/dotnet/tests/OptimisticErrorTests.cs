// Which of EF Core's concurrency errors make a consumer or a runner repeat the transaction.
using IdemInbox;
using Microsoft.EntityFrameworkCore;
using Microsoft.Extensions.DependencyInjection;

namespace Packages;

public class OptimisticErrorTests(ExtensionEdition edition) : VerdictsBase(edition)
{
    const int LostRaces = 4;

    int runs;

    // Another program's context. A handler may not write through a second instance of its own.
    sealed class Rival(Edition edition) : Crates(edition);

    void Play(Crates context, string plan)
    {
        runs++;
        using var rival = new Rival(Server);
        switch (plan)
        {
            case "removes a missing row":
                context.Remove(new Crate { Id = new(404) });
                break;
            case "updates a new key":
                context.Update(new Crate { Id = new(404 + runs) });
                context.SaveChanges();
                break;
            case "expects an old version":
                context.Held.Count++;
                context.Entry(context.Held).Property("Version").OriginalValue = 1u;
                break;
            case "loses updates":
                context.Held.Count++;
                if (runs <= LostRaces)
                    rival.Run("UPDATE crate SET count = count + 1");
                break;
            case "loses the next free row":
                rival.Add(new Crate { Id = new(1 + runs) });
                rival.SaveChanges();
                context.Remove(context.Load(1 + runs));
                if (runs <= LostRaces)
                    rival.Run("DELETE FROM crate");
                break;
            case "reports conflicts itself" when runs <= LostRaces:
                throw new IOException("Wrapped.", new DbUpdateConcurrencyException());
        }
    }

    async Task<IServiceCollection> ServicesAsync(bool versioned)
    {
        await Crates.CreateAsync(Server);
        return Server.AddTo(new ServiceCollection())
            .AddScoped(_ => versioned ? new Crates(Server) : new UnversionedCrates(Server));
    }

    // The plan, whether rows have versions, the repeats, and the state of the letter.
    public static TheoryData<string, bool, int, string> Plans => new()
    {
        { "removes a missing row", false, 0, "retrying" },
        { "removes a missing row", true, 1, "retrying" },
        { "updates a new key", false, 0, "retrying" },
        { "updates a new key", true, 1, "retrying" },
        { "expects an old version", true, 1, "retrying" },
        { "loses updates", true, LostRaces, "" },
        { "loses the next free row", false, LostRaces, "" },
        { "reports conflicts itself", false, LostRaces, "" },
    };

    [Theory]
    [MemberData(nameof(Plans))]
    public async Task A_consumer_repeats_only_while_that_can_help(
        string plan, bool versioned, int repeats, string state)
    {
        await using var services = (await ServicesAsync(versioned)).AddIdemInboxConsumer<Crates>(
            Name, async (context, _, _) => Play(context, plan),
            (_, options) => options.Pause = TimeSpan.Zero).BuildServiceProvider();
        var consumer = services.GetRequiredKeyedService<InboxConsumer>(Name);
        var result = await consumer.HandleAsync(Message("a"));
        var (verdict, attempts) = state == "" ? (Verdict.Ack, 1) : (Verdict.Dead, 3);
        Assert.Equal((verdict, attempts + repeats, state), (result.Verdict, runs, await States()));
    }

    [Theory]
    [MemberData(nameof(Plans))]
    public async Task A_runner_repeats_only_while_that_can_help(
        string plan, bool versioned, int repeats, string state)
    {
        await using var services = (await ServicesAsync(versioned))
            .AddIdemInboxRunner<Crates>(Name, async (context, _, _) => Play(context, plan))
            .Services.BuildServiceProvider();
        await services.GetRequiredKeyedService<InboxRunner>(Name).HandleAsync(Message("a"));
        Assert.Equal((1 + repeats, state), (runs, await States()));
    }

    [Theory]
    [InlineData(0, Verdict.Dead)]
    [InlineData(60, Verdict.Retry)]
    public async Task An_error_that_names_no_row_is_transient_after_its_repeats(int minutes, Verdict verdict)
    {
        var consumer = Consumer(Throws(new DbUpdateConcurrencyException()),
            options => (options.Attempts, options.RetryFor) = (1, TimeSpan.FromMinutes(minutes)));
        Assert.Equal(verdict, (await consumer.HandleAsync(Message("a"))).Verdict);
    }
}

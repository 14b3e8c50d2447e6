using IdemInbox;
using Microsoft.EntityFrameworkCore;
using Npgsql;

namespace Packages;

public class MaxWaitOnExtension(ExtensionEdition edition) : MaxWaitTests(edition);

public class MaxWaitOnPortable(PortableEdition edition) : MaxWaitTests(edition);

public abstract class MaxWaitTests(Edition edition) : EditionTests(edition)
{
    [Fact]
    public async Task A_wait_longer_than_the_command_timeout_ends_as_busy()
    {
        var wait = TimeSpan.FromSeconds(5);
        var claim = new Claim("m", Name, MaxWait: wait) { Schema = Edition.Schema };
        var position = new PositionClaim("s", 0, Name, null, wait) { Schema = Edition.Schema };
        await Client.ProcessAsync(new("registers the consumer", Name), Nothing);
        await using var holder = await Server.Source.OpenConnectionAsync();
        await using var transaction = await holder.BeginTransactionAsync();
        await holder.ClaimAsync(claim);
        await holder.ClaimPositionAsync(position);

        await using var source = NpgsqlDataSource.Create(Server.Name + ";Command Timeout=4");
        await using var context = new DbContext(new DbContextOptionsBuilder().UseNpgsql(source).Options);
        async Task<Outcome> Batch() => (await source.ProcessBatchAsync([claim], (_, _) => Task.CompletedTask))[0].Outcome!.Value;
        async Task<Outcome> Poll() => (await source.ProcessPositionsAsync([position], (_, _) => Task.CompletedTask))[0];
        var outcomes = await Task.WhenAll(
            source.ProcessAsync(claim, Nothing), source.ProcessAtOnceAsync(claim, []), Batch(),
            source.ActAsync(claim, () => Task.CompletedTask, null), context.ProcessAsync(claim, () => Task.CompletedTask),
            source.ProcessPositionAsync(position, Nothing), source.ProcessPositionAtOnceAsync(position, []), Poll());
        Assert.All(outcomes, outcome => Assert.Equal(Outcome.Busy, outcome));
    }

    [Fact]
    public async Task A_wait_beyond_any_timer_is_accepted() =>
        Assert.Equal(Outcome.Claimed, await Client.ProcessAsync(new("m", Name, MaxWait: TimeSpan.FromMilliseconds(int.MaxValue)), Nothing));
}

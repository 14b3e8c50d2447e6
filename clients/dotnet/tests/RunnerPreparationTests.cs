// When the runner prepares its claims. RunnerWithEfCore covers PgBouncer.
using Dapper;

namespace Packages;

public class RunnerPreparationTests(ExtensionEdition edition) : RunnerBase(edition)
{
    // Of four messages, two must share a connection.
    const string ThreeConnections = "Maximum Pool Size=3";

    [Theory]
    [InlineData(ThreeConnections, true)]
    [InlineData("Pooling=false", false)]
    [InlineData("Multiplexing=true", false)]
    public async Task A_claim_is_prepared_where_it_can_be_used_again(string settings, bool expected)
    {
        var isPrepared = false;
        var runner = Runner(async (work, token) =>
        {
            await Reserves(work, token);
            isPrepared |= await work.Connection.ExecuteScalarAsync<bool>(
                "SELECT count(*) > 0 FROM pg_prepared_statements WHERE statement ~ 'idem_claim'");
        }, settings: settings);
        for (var number = 1; number <= 4; number++)
            await runner.HandleAsync(Order(number)).WaitAsync(Patience);
        Assert.Equal(("1 2 3 4", expected), (await Orders(), isPrepared));
    }

    [Fact]
    public async Task It_goes_on_after_the_application_has_dropped_prepared_statements()
    {
        var runner = Runner(async (work, token) =>
        {
            await Reserves(work, token);
            await work.Connection.ExecuteAsync("DEALLOCATE ALL");
        }, settings: ThreeConnections);
        for (var number = 1; number <= 7; number++)
            await runner.HandleAsync(Order(number)).WaitAsync(Patience);
        Assert.Equal(("1 2 3 4 5 6 7", ""), (await Orders(), await States()));
        Assert.Single(Lines("26000"));
    }
}

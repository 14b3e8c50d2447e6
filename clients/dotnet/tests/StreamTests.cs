using Bookstore;
using IdemInbox;
using Microsoft.Extensions.DependencyInjection;
using Npgsql;

namespace Packages;

public class StreamOnExtension(ExtensionEdition edition) : StreamTests(edition);

public class StreamOnPortable(PortableEdition edition) : StreamTests(edition);

public abstract class StreamTests(Edition edition) : EditionTests(edition)
{
    PositionClaim At(long position, long? after = null) => new("orders/0", position, Name, after);

    Task<IReadOnlyList<Outcome>> Poll(params PositionClaim[] claims) => Client.ProcessPositionsAsync(claims,
        (connection, i) => claims[i].Position == 13 ? throw new IOException() : Reserve(connection, claims[i].Position));

    [Theory]
    [InlineData("Npgsql")]
    [InlineData("own transaction")]
    [InlineData("one round trip")]
    [InlineData("poll")]
    [InlineData("EF Core")]
    public async Task Positions(string with)
    {
        async Task<Outcome> Deliver(PositionClaim claim)
        {
            await using var scope = Services.CreateAsyncScope();
            var context = scope.ServiceProvider.GetRequiredService<BookstoreContext>();
            return with switch
            {
                "Npgsql" => await Client.ProcessPositionAsync(claim, connection => Reserve(connection, claim.Position)),
                "own transaction" => await InOwnTransaction(claim with { Schema = Edition.Schema }),
                "one round trip" => await Client.ProcessPositionAtOnceAsync(claim, [new(Edition.Insert(Name, claim.Position))]),
                "poll" => (await Poll(claim))[0],
                _ => await context.ProcessPositionAsync(claim, async () =>
                    context.Add(new Reservation { Consumer = Name, OrderId = (int)claim.Position, Title = "Dune" })),
            };
        }

        Assert.Null(await Client.GetPositionAsync("orders/0", Name));
        Assert.Equal(Outcome.Claimed, await Deliver(At(0)));
        Assert.Equal(Outcome.OutOfOrder, await Deliver(At(6, after: 5)));
        Assert.Equal(Outcome.Claimed, await Deliver(At(5, after: 0)));
        Assert.Equal(Outcome.Duplicate, await Deliver(At(0)));
        await Client.ProcessPositionAsync(At(6, after: 5),
            async _ => Assert.Equal(Outcome.Busy, await Deliver(At(6, after: 5) with { MaxWait = TimeSpan.Zero })));
        Assert.Equal((6, "0 5"), (await Client.GetPositionAsync("orders/0", Name), await Orders()));
    }

    async Task<Outcome> InOwnTransaction(PositionClaim claim)
    {
        await using var connection = await Server.Source.OpenConnectionAsync();
        await using var transaction = await connection.BeginTransactionAsync();
        var outcome = await connection.ClaimPositionAsync(claim);
        if (outcome == Outcome.Claimed)
            await Reserve(connection, claim.Position);
        await connection.FinishAsync(claim.Schema, default);
        await transaction.CommitAsync();
        return outcome;
    }

    [Fact]
    public async Task A_poll_with_a_poison_message()
    {
        await Assert.ThrowsAsync<IOException>(() => Poll(At(12, after: -1), At(13), At(14)));
        Assert.Equal(Outcome.OutOfOrder, await Client.DeadLetterPositionAsync(At(13, after: 12), "poison"));
        Assert.Equal([Outcome.Claimed], await Poll(At(12, after: -1)));
        Assert.Equal(Outcome.Claimed, await Client.DeadLetterPositionAsync(At(13, after: 12), "poison", "{}"));
        Assert.Equal([Outcome.Duplicate, Outcome.Duplicate, Outcome.Claimed], await Poll(At(12), At(13), At(14)));
        Assert.Equal(("12 14", "orders/0@13 given up"), (await Orders(), await Attention()));
    }

    [Fact]
    public async Task Bad_polls_change_nothing()
    {
        Assert.Empty(await Poll());
        await Assert.ThrowsAsync<PostgresException>(() => Poll(At(2), At(1)));
        await Assert.ThrowsAsync<ArgumentException>(() => Poll(At(1), At(3, after: 2)));
        await Assert.ThrowsAsync<ArgumentException>(() => Poll(At(1), At(2) with { Stream = "orders/1" }));
        await Assert.ThrowsAsync<InvalidOperationException>(() => Client.ProcessPositionsAsync([At(1, after: -1), At(2)], (connection, i) =>
            i == 0 ? new NpgsqlCommand("ROLLBACK", connection).ExecuteNonQueryAsync() : Reserve(connection, i)));
        Assert.Equal((null, ""), (await Client.GetPositionAsync("orders/0", Name), await Orders()));
    }
}

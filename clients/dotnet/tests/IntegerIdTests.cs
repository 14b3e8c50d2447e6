// AMQP clients choose an integer's type by its size.
using IdemInbox;

namespace Packages;

public class IntegerIdTests(PortableEdition edition) : RunnerBase(edition)
{
    static readonly object[] Sevens = [(sbyte)7, (byte)7, (short)7, (ushort)7, 7, 7u, 7L, 7UL];

    [Fact]
    public async Task Every_integer_type_gives_a_runner_the_same_id_and_key()
    {
        var seen = new List<(string, string?)>();
        var runner = Runner(async (work, _) => seen.Add((work.Message.Id, work.Message.Key)),
            options => options.FindId = options.FindKey = message => message.Headers["number"]);
        foreach (var number in Sevens)
            await runner.HandleAsync(new(null, [], [new("number", number)]));
        Assert.Equal("", await States());
        Assert.Equal([("7", "7")], seen);
    }

    [Fact]
    public async Task Every_integer_type_is_the_same_id_in_a_claim()
    {
        foreach (var number in Sevens)
            await Client.ProcessAsync(new Claim(number, Name), connection => Reserve(connection, 7));
        Assert.Equal("7", await Orders());
    }
}

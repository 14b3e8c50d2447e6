// Work that commits a batch early would keep the claims of messages that have not run.
using IdemInbox;
using Npgsql;

namespace Packages;

public class EarlyCommitOnExtension(ExtensionEdition edition) : EarlyCommitTests(edition);

public class EarlyCommitOnPortable(PortableEdition edition) : EarlyCommitTests(edition);

public abstract class EarlyCommitTests(Edition edition) : EditionTests(edition)
{
    [Theory]
    [InlineData(false)]
    [InlineData(true)]
    public async Task A_commit_in_a_batch_loses_no_message(bool positions)
    {
        Task Process(Func<NpgsqlConnection, int, Task> work) => positions
            ? Client.ProcessPositionsAsync([new("s", 0, Name, null), new("s", 1, Name, 0)], work)
            : Client.ProcessBatchAsync([new(0, Name), new(1, Name)], work);

        await Assert.ThrowsAsync<InvalidOperationException>(
            () => Process((connection, _) => new NpgsqlCommand("COMMIT", connection).ExecuteNonQueryAsync()));
        await Process((connection, i) => Reserve(connection, i));
        Assert.Equal("0 1", await Orders());
    }
}

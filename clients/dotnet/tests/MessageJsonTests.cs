// A publisher may post a whole message as JSON, so its members there stay those of version 1.4.
using System.Text.Json;
using IdemInbox;

namespace Packages;

public class MessageJsonTests
{
    [Fact]
    public void Messages_keep_their_members_in_JSON()
    {
        Assert.Equal(["Id", "Destination", "Body", "Headers", "IncomingId", "HasBody"],
            MembersOf(new UnsentMessage(Guid.Empty, "out", [], null, "a")));
        Assert.Equal(["Id", "Body", "Headers", "Redelivered", "Stream", "Position"],
            MembersOf(new ConsumedMessage("a", [])));
    }

    static IEnumerable<string> MembersOf(object message) =>
        JsonSerializer.SerializeToElement(message).EnumerateObject().Select(member => member.Name);
}

// What the inbox saves for a handler that has rolled back a transaction of its own.
using IdemInbox;

namespace Packages;

public class SavepointTests(PortableEdition edition) : EditionTests(edition)
{
    [Theory]
    [InlineData("begin, total, parts, extra, add, add line, tag, receipt, roll back", Baskets.Unchanged)]
    [InlineData("begin, total, remove, dispose", Baskets.Unchanged)]
    [InlineData("tag, save, begin, rename tag, untag, roll back", "note 0 abt town 0 0")]
    [InlineData("begin, remove line, roll back", Baskets.Unchanged)]
    [InlineData("begin, break cycles, address, roll back", Baskets.Unchanged)]
    [InlineData("begin, remove basket, roll back", Baskets.Unchanged)]
    [InlineData("begin, total, update, add", Baskets.Unchanged)]
    [InlineData("begin, add invalid, save fails, roll back", Baskets.Unchanged)]
    [InlineData("begin, total, save, total, roll back", Baskets.Unchanged)]
    [InlineData("begin, total, roll back, begin, total, roll back", Baskets.Unchanged)]
    [InlineData("total, add, begin, total, note, add line, roll back", "note 2 abc town 0 0")]
    [InlineData("total, begin, remove basket, roll back", "note 2 ab town 0 0")]
    [InlineData("begin, total, parts, add, roll back, note, add line", "new 0 abd town 0 0")]
    [InlineData("begin, total, add, roll back, begin, save, commit", "note 2 abc town 0 0")]
    [InlineData("begin, total, add, commit", "note 2 abc town 0 0")]
    public async Task Only_what_was_not_rolled_back_is_saved(string plan, string expected)
    {
        var id = await Baskets.CreateAsync(Server);
        await using var context = Baskets.Open(Server);
        Assert.Equal(Outcome.Claimed, await context.ProcessAsync(new(1, Name) { Schema = Edition.Schema }, async () => context.Play(id, plan)));
        Assert.Equal(expected, await Baskets.ShowAsync(Server, id));
    }
}

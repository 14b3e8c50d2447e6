using Microsoft.EntityFrameworkCore;

namespace Programs;

// What the messages of a batch see of each other through their DbContext.
public sealed class ContextBatchTests : ContextProgramBase
{
    [Fact]
    public async Task Each_handler_runs_once_in_one_scope_and_transaction()
    {
        var runs = new List<(Shop, IServiceProvider, Guid)>();
        await HandleBatchAsync<Shop>((shop, work) =>
        {
            runs.Add((shop, work.Services, shop.Database.CurrentTransaction!.TransactionId));
            shop.Books.Single().Sold++;
        });
        Assert.Equal([runs[0], runs[0], runs[0]], runs);
        Assert.Equal(3, await SoldAsync());
    }

    [Fact]
    public async Task Find_sees_what_earlier_messages_updated_or_deleted_directly()
    {
        var seen = new List<int?>();
        await HandleBatchAsync<Shop>((shop, _) =>
        {
            seen.Add(shop.Books.Find(1)?.Sold);
            shop.SellDirectly();
            shop.Books.Where(book => book.Sold == 2).ExecuteDelete();
        });
        Assert.Equal([0, 1, null], seen);
    }

    [Fact]
    public async Task A_filtered_Include_returns_only_the_rows_of_its_message()
    {
        await SqlAsync($"""INSERT INTO {Name}."Books" VALUES (2, 0, 1), (3, 0, 1)""");
        await HandleBatchAsync<Shop>((shop, work) =>
        {
            var id = work.Message.Id[0] - 'a' + 1;
            shop.Tills.Include(till => till.Books.Where(book => book.Id == id)).Single()
                .Books.ForEach(book => book.Sold++);
        });
        Assert.Equal(3, await SoldAsync());
    }

    [Fact]
    public async Task Find_applies_the_query_filter()
    {
        await HandleBatchAsync<Shop>((shop, _) =>
        {
            if (shop.Books.Find(1) is { } book)
                book.Sold--;
        });
        Assert.Equal(-1, await SoldAsync());
    }

    [Fact]
    public async Task A_locked_row_has_its_current_values()
    {
        await HandleBatchAsync<Shop>((shop, work) =>
        {
            if (work.Message.Id != "c")
            {
                Assert.Single(shop.Books);
                return;
            }
            using var rival = Source.CreateCommand($"""UPDATE {Name}."Books" SET "Sold" = 10""");
            rival.ExecuteNonQuery();
            shop.Books.FromSql($"""SELECT * FROM "Books" FOR UPDATE""").Single().Sold++;
        });
        Assert.Equal(11, await SoldAsync());
    }

    [Fact]
    public async Task Each_message_attaches_the_same_constant_to_an_empty_tracker()
    {
        var (till, tracked) = (new Shop.Till { Id = 1 }, new List<int>());
        await HandleBatchAsync<Shop>((shop, _) =>
        {
            tracked.Add(shop.ChangeTracker.Entries().Count());
            shop.Attach(till);
        });
        Assert.Equal([0, 0, 0], tracked);
    }

    [Fact]
    public async Task Each_message_updates_its_own_instance_of_a_row()
    {
        await HandleBatchAsync<Shop>((shop, _) =>
        {
            var book = shop.Books.AsNoTracking().Single();
            book.Sold++;
            shop.Update(book);
        });
        Assert.Equal(3, await SoldAsync());
    }

    [Fact]
    public async Task An_entity_that_is_a_result_keeps_the_values_of_its_message()
    {
        var books = new List<Shop.Book>();
        await HandleBatchAsync<Shop>((shop, _) =>
        {
            books.Add(shop.Books.Single());
            books[^1].Sold++;
        });
        Assert.Equal([1, 2, 3], books.Select(book => book.Sold));
    }
}

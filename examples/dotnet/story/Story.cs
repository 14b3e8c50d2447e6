using Microsoft.EntityFrameworkCore;
using Npgsql;

namespace Bookstore;

// What becomes of a message that is delivered twice, as observed. OrderPlaced reserves 2 copies of
// Dune, in a database "bookstore" that is made for the story, and dropped in the end.
static class Story
{
    public static async Task PlayAsync(string server)
    {
        var bookstore = new NpgsqlConnectionStringBuilder(server)
        {
            Database = "bookstore",
            Options = "-c idem_inbox.lease=0",      // has run out when the message comes again
        }.ConnectionString;
        var afterUpdate = new AfterUpdate();
        var options = new DbContextOptionsBuilder().AddInterceptors(afterUpdate)
            .UseNpgsql(bookstore, npgsql => npgsql.EnableRetryOnFailure()).Options;

        await using var database = NpgsqlDataSource.Create(bookstore);
        await using var context = new BookstoreContext(options);
        if (!await context.Database.EnsureCreatedAsync())
            throw new InvalidOperationException("there is a database bookstore already");
        try
        {
            context.Add(new StockItem { Title = "Dune" });
            await context.SaveChangesAsync();
            foreach (var consumer in new[] { Approaches.Reservation, Approaches.Mail, Approaches.Payment })
                await context.Database.ExecuteSqlAsync($"SELECT inbox.idem_register({consumer})");
            var provider = new Provider();
            var approaches = new Approaches(options, database, provider);
            await new Scenes(new(database), approaches, provider, afterUpdate.Mark).PlayAsync();
        }
        finally
        {
            await context.Database.EnsureDeletedAsync();
        }
    }
}

// What the bookstore does with a message, from the consumer that trusts the broker to deliver once
// to the one that charges a card.
using IdemInbox;
using Microsoft.EntityFrameworkCore;
using Npgsql;

namespace Bookstore;

class Approaches(DbContextOptions options, NpgsqlDataSource database, Provider provider)
{
    public const string Reservation = "inventory.reserve-stock", Mail = "mail.confirm-order",
        Payment = "payment.charge-card";

    public async Task Naive(Guid messageId)
    {
        await using var context = new BookstoreContext(options);
        await context.ReserveAsync("Dune", copies: 2);
    }

    // Looks whether it knows the message, and notes it down when the work is done.
    public async Task CheckThenProcess(Guid messageId)
    {
        await using var context = new BookstoreContext(options);
        if (await context.Processed.AnyAsync(message => message.Id == messageId))
            return;
        await context.ReserveAsync("Dune", copies: 2);
        context.Add(new ProcessedMessage { Id = messageId });
        await context.SaveChangesAsync();
    }

    // With the inbox: claim first, then the work, in one transaction.
    public async Task<Outcome> ReserveStock(Guid messageId)
    {
        await using var context = new BookstoreContext(options);
        return await context.ProcessAsync(new(messageId, "inventory.reserve-stock") { Schema = "inbox" },
            () => context.ReserveAsync("Dune", copies: 2));
    }

    // Works first and claims last. Still right, but a second copy does the work in vain, and
    // waits with a row of the stock locked.
    public async Task<Outcome> ClaimLast(Guid messageId)
    {
        await using var context = new BookstoreContext(options);
        return await context.Database.CreateExecutionStrategy().ExecuteAsync(async () =>
        {
            await using var transaction = await context.Database.BeginTransactionAsync();
            await context.ReserveAsync("Dune", copies: 2);
            var connection = (NpgsqlConnection)context.Database.GetDbConnection();
            var outcome = await connection.ClaimAsync(new(messageId, Reservation) { Schema = "inbox" });
            if (outcome != Outcome.Claimed)
                return outcome;
            await connection.FinishAsync("inbox", CancellationToken.None);
            await transaction.CommitAsync();
            return outcome;
        });
    }

    // Has the inbox compare the content. With Npgsql instead of EF Core.
    public Task<Outcome> ReserveCopies(Guid messageId, int copies) =>
        database.ProcessAsync(new(messageId, Reservation, Content: $"{copies} copies of Dune") { Schema = "inbox" },
            async connection =>
            {
                await using var update = connection.CreateCommand();
                update.CommandText = "UPDATE stock_item SET reserved = reserved + $1 WHERE title = 'Dune'";
                update.Parameters.AddWithValue(copies);
                await update.ExecuteNonQueryAsync();
            });

    // What cannot be rolled back. If an earlier attempt was left half-done, "ask" says whether
    // to ask the provider how far it got, and go on from there.
    public Task<Outcome> ConfirmOrder(Guid messageId, bool ask = false) =>
        Request(new(messageId, Mail), "mail: your order has been placed", ask);

    public Task<Outcome> ChargeCard(Guid messageId, bool ask = false) =>
        Request(new(messageId, Payment), "charge: 2 copies of Dune", ask);

    Task<Outcome> Request(Claim claim, string request, bool ask)
    {
        var key = Key(claim.Consumer, claim.MessageId);
        return database.ActAsync(claim with { Schema = "inbox" }, () => provider.ExecuteAsync(key, request),
            ask ? () => provider.WasExecutedAsync(key) : null);
    }

    // Both consumers use one provider: by the message id alone, a mail that was sent would pass for
    // the payment.
    public static string Key(string consumer, object messageId) => $"{consumer}/{messageId}";
}

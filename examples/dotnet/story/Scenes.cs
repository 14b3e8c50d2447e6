// The scenes of the story, in its order. Each prints what was observed.
using IdemInbox;
using static Bookstore.Stage;

namespace Bookstore;

class Scenes(Stage stage, Approaches approaches, Provider provider, Mark afterUpdate)
{
    public async Task PlayAsync()
    {
        foreach (var scene in new[] {
            Naive, CheckThenProcess, DeliveredTwice, CrashBeforeCommit, TwoCopiesAtOnce, TwoSubscribers,
            ClaimLast, Email, Payment, Mismatch, Retention })
            await scene();
    }

    async Task Naive()
    {
        var message = await stage.NewMessageAsync();
        await approaches.Naive(message);
        await approaches.Naive(message);
        Say("naive", $"delivered twice -> Dune reserved: {await stage.ReservedAsync()}");
    }

    async Task CheckThenProcess()
    {
        var message = await stage.NewMessageAsync();
        await CrashAsync(afterUpdate, () => approaches.CheckThenProcess(message));
        await approaches.CheckThenProcess(message);
        Say("check-then-process",
            $"crash after stock commit, redelivered -> Dune reserved: {await stage.ReservedAsync()}");
    }

    async Task DeliveredTwice()
    {
        var message = await stage.NewMessageAsync();
        var first = await approaches.ReserveStock(message);
        var second = await approaches.ReserveStock(message);
        Say("inbox", $"delivered twice -> {Name(first)}, {Name(second)};"
            + $" Dune reserved: {await stage.ReservedAsync()}");
    }

    async Task CrashBeforeCommit()
    {
        var message = await stage.NewMessageAsync();
        await CrashAsync(afterUpdate, () => approaches.ReserveStock(message));
        var before = await stage.ReservedAsync();
        await approaches.ReserveStock(message);
        Say("inbox", $"crash before commit -> reserved {before};"
            + $" redelivered -> Dune reserved: {await stage.ReservedAsync()}");
    }

    async Task TwoCopiesAtOnce()
    {
        var message = await stage.NewMessageAsync();
        var (first, second, waitedOn) =
            await stage.AtOnceAsync(afterUpdate, () => approaches.ReserveStock(message));
        Say("inbox", $"two copies at once -> {Name(first)}, {Name(second)};"
            + $" Dune reserved: {await stage.ReservedAsync()};"
            + $" second waited for the first: {(waitedOn == null ? "no" : "yes")}");
    }

    async Task TwoSubscribers()
    {
        var message = await stage.NewMessageAsync();
        var first = await approaches.ReserveStock(message);
        var second = await approaches.ConfirmOrder(message);
        Say("pub/sub", $"one message, two consumers -> {Name(first)}, {Name(second)}");
    }

    async Task ClaimLast()
    {
        var message = await stage.NewMessageAsync();
        var (_, _, waitedOn) = await stage.AtOnceAsync(afterUpdate, () => approaches.ClaimLast(message));
        Say("claim last", $"two copies at once -> Dune reserved: {await stage.ReservedAsync()};"
            + $" second copy waited on: {(waitedOn == "stock_item" ? "the stock row" : waitedOn)}");
    }

    int Sent(Guid message) => provider.Executions(Approaches.Key(Approaches.Mail, message));

    int Charged(Guid message) => provider.Executions(Approaches.Key(Approaches.Payment, message));

    async Task Email()
    {
        var message = await stage.NewMessageAsync();
        await CrashAsync(provider.After, () => approaches.ConfirmOrder(message));
        var second = await approaches.ConfirmOrder(message);
        Say("email", $"crash after send, redelivered -> emails sent: {Sent(message)};"
            + $" second delivery: {Name(second)}");

        var reconciled = await Reconcile(message, Approaches.Mail, approaches.ConfirmOrder);
        Say("email", $"{reconciled}; emails sent: {Sent(message)}");
    }

    async Task Payment()
    {
        var message = await stage.NewMessageAsync();
        await CrashAsync(provider.Before, () => approaches.ChargeCard(message));
        var second = await approaches.ChargeCard(message);
        Say("payment", $"crash before the charge, redelivered -> charges: {Charged(message)};"
            + $" second delivery: {Name(second)}");

        var reconciled = await Reconcile(message, Approaches.Payment, approaches.ChargeCard);
        Say("payment", $"{reconciled}; charges: {Charged(message)}");
    }

    // The story plays on: the consumer finds out how far the first attempt got.
    async Task<string> Reconcile(Guid message, string consumer, Func<Guid, bool, Task<Outcome>> deliver)
    {
        var key = Approaches.Key(consumer, message);
        var before = provider.Executions(key);
        await deliver(message, true);
        var call = provider.Executions(key) > before ? "execute" : "complete";
        var attempt = await stage.AskAsync<int>("SELECT attempt FROM inbox.idem_status($1, $2)", message, consumer);
        return $"takeover -> attempt {attempt}; provider asked by idempotency key:"
            + $" {provider.Answer} -> {call}; redelivered -> {Name(await deliver(message, true))}";
    }

    async Task Mismatch()
    {
        var message = await stage.NewMessageAsync();
        await approaches.ReserveCopies(message, 2);
        Say("mismatch", $"same id, other content -> {Name(await approaches.ReserveCopies(message, 3))}");
    }

    async Task Retention()
    {
        var message = await stage.NewMessageAsync();
        async Task<string> Kept(string consumer) => await stage.AskAsync<bool>(
            "SELECT EXISTS (SELECT FROM inbox.idem_status($1, $2))", message, consumer) ? "kept" : "expired";

        await approaches.ReserveStock(message);
        await CrashAsync(provider.After, () => approaches.ConfirmOrder(message));
        await stage.RetentionPassesAsync(async () => await Kept(Approaches.Reservation) == "expired");
        Say("retention", $"retention over -> record of the reservation: {await Kept(Approaches.Reservation)};"
            + $" of the unfinished email: {await Kept(Approaches.Mail)}");

        var first = await approaches.ReserveStock(message);
        var second = await approaches.ConfirmOrder(message);
        Say("retention", $"redelivered too late -> {Name(first)},"
            + $" Dune reserved: {await stage.ReservedAsync()}; email: {Name(second)}, emails sent: {Sent(message)}");
    }
}

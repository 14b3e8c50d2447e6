using Npgsql;
using NServiceBus;

namespace Bookstore;

public class OrderPlaced : IMessage
{
    public int OrderId { get; set; }
    public string Title { get; set; } = "";
    public int Copies { get; set; }
}

public class ReserveStock : IHandleMessages<OrderPlaced>
{
    public async Task Handle(OrderPlaced message, IMessageHandlerContext context)
    {
        var connection = (NpgsqlConnection)context.SynchronizedStorageSession.SqlPersistenceSession().Connection;
        await using var insert = new NpgsqlCommand("INSERT INTO reservation VALUES ('Sales', $1, $2, $3)", connection);
        insert.Parameters.AddWithValue(message.OrderId);
        insert.Parameters.AddWithValue(message.Title);
        insert.Parameters.AddWithValue(message.Copies);
        await insert.ExecuteNonQueryAsync();
    }
}

public class UpdateStatistics : IHandleMessages<OrderPlaced>
{
    public Task Handle(OrderPlaced message, IMessageHandlerContext context) => context.Send("Statistics", message);
}

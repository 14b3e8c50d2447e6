using Npgsql;

namespace IdemInbox;

// Tells whether two names mean the same consumer of the same inbox, as far as connection strings can.
internal sealed record ConsumerAddress(string? Host, int Port, string? Database, string Schema, string Name)
{
    public ConsumerAddress(NpgsqlConnectionStringBuilder pool, string schema, string name)
        : this(pool.Host, pool.Port, pool.Database ?? pool.Username, schema, name)
    {
    }
}

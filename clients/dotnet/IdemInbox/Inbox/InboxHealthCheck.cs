using System.Diagnostics.CodeAnalysis;
using Microsoft.Extensions.Diagnostics.HealthChecks;
using Microsoft.Extensions.Options;
using Npgsql;

namespace IdemInbox;

/// <summary>Checks that the database answers, is writable, and lets this role call what ProcessAsync needs.</summary>
public sealed class InboxHealthCheck(NpgsqlDataSource database, IOptions<IdemInboxOptions>? options = null) : IHealthCheck
{
    /// <inheritdoc/>
    [SuppressMessage("Naming", "CA1725", Justification = "All public methods name their token so.")]
    public async Task<HealthCheckResult> CheckHealthAsync(
        HealthCheckContext context, CancellationToken cancellation = default)
    {
        await using var connection = await database.OpenConnectionAsync(cancellation);
        var usable = await connection.ScalarAsync("""
            SELECT NOT current_setting('transaction_read_only')::bool
                AND bool_and(coalesce(has_function_privilege(f, 'EXECUTE'), false))
            FROM unnest(ARRAY[to_regproc($1 || 'idem_claim')::oid, to_regproc($1 || 'idem_finish'),
                to_regprocedure($1 || 'idem_fingerprint(text)')]) f
            """, [Sql.Text(Sql.Prefix(options?.Value.Schema))], cancellation);
        return usable is true
            ? HealthCheckResult.Healthy()
            : new(context.Registration.FailureStatus, "the inbox's functions cannot be called here");
    }
}

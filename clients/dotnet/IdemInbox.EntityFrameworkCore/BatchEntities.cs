using Microsoft.EntityFrameworkCore;
using Microsoft.EntityFrameworkCore.ChangeTracking;
using Microsoft.EntityFrameworkCore.Infrastructure;
using Microsoft.EntityFrameworkCore.Metadata;
using Microsoft.EntityFrameworkCore.Update;
using Npgsql;

namespace IdemInbox;

// Carries the tracked entities from one message of a batch to the next. They must stay tracked,
// because a scoped service may hold one and change it again. They must also be refreshed, because
// a query returns a tracked entity as it was loaded, even after ExecuteUpdate() has changed its row.
//
// An exception here costs only time: the consumer splits the batch, down to single messages.
internal sealed class BatchEntities(DbContext context, EntityOrigins origins)
{
    private Dictionary<ITable, TableActivity> activityBefore = [], activity = [];
    private bool isFirst = true;
    private List<IUpdateEntry> carried = [];
    private object? searchPath;

    private NpgsqlConnection Connection => (NpgsqlConnection)context.Database.GetDbConnection();

    private IEnumerable<IUpdateEntry> Entries =>
        context.GetService<IUpdateAdapterFactory>().Create().Entries;

    public async Task BeforeMessageAsync(CancellationToken cancellation)
    {
        if (isFirst)
        {
            isFirst = false;
            return;
        }
        // An interceptor may have made changes after the last save. Refreshing would lose them.
        if (context.ChangeTracker.HasChanges())
            await context.SaveChangesAsync(cancellation);
        carried = [.. Entries.Where(entry => !entry.EntityType.IsMappedToJson())];
        if (carried.Count == 0)
            return;
        searchPath ??= await SearchPathAsync(cancellation);
        await RefreshAsync(cancellation);
    }

    // Under another search path, as for another tenant, the same key means another row.
    public async Task AfterMessageAsync(CancellationToken cancellation)
    {
        if (carried.Count == 0 || !Entries.Intersect(carried).Any())
            searchPath = null;
        else if (!Equals(searchPath, await SearchPathAsync(cancellation)))
            throw new InvalidOperationException(
                "Messages with different search paths cannot share tracked entities.");
    }

    private Task<object?> SearchPathAsync(CancellationToken cancellation) =>
        Connection.ScalarAsync("SELECT current_schemas(false)::text", [], cancellation);

    private async Task RefreshAsync(CancellationToken cancellation)
    {
        activityBefore = activity;
        activity = await TableActivity.ReadAsync(
            Connection, [.. carried.SelectMany(TablesOf).Distinct()], cancellation);
        var suspects = carried.FindAll(MayBeStale);
        var stored = await StoredValues.ReadAsync(context, suspects, cancellation);

        // Making the changes as a handler would lets EF Core adjust the navigations.
        foreach (var (entry, values) in stored)
            foreach (var (member, value) in values)
                Assign(entry.ToEntityEntry().Member(member.Name), value);
        foreach (var entry in suspects.Except(stored.Keys).Where(MayBeDeleted))
            entry.ToEntityEntry().State = EntityState.Deleted;
        context.ChangeTracker.DetectChanges();
        context.ChangeTracker.AcceptAllChanges();
    }

    private void Assign(MemberEntry member, object? stored)
    {
        if (member.Metadata is not INavigation json)
        {
            if (!StoredValues.AreSame(member.Metadata, member.CurrentValue, stored))
                member.CurrentValue = stored;
            return;
        }
        // Only a query or a save can give a new entity its position in a document.
        var (entities, items) = (json.ItemsOf(member.CurrentValue), json.ItemsOf(stored));
        if (entities.Count != items.Count)
            throw new InvalidOperationException("A tracked JSON document has changed its shape.");
        foreach (var (entity, item) in entities.Zip(items))
            foreach (var part in StoredValues.PartsOf(json.TargetEntityType))
                Assign(context.Entry(entity!).Member(part.Name), part.ValueIn(item));
    }

    // No other transaction can change a row that the batch has added, so a batch that only
    // inserts reads nothing back.
    private bool MayBeStale(IUpdateEntry entry) =>
        !origins.WasAdded(entry.ToEntityEntry()) || HasGrown(entry, table => table.Changes);

    // A row that was not found may only be hidden from the last message. The key of an added one
    // may have been rounded, as a timestamp is.
    private bool MayBeDeleted(IUpdateEntry entry) =>
        !TablesOf(entry).Any(table => activity.GetValueOrDefault(table).HidesRows)
        && (origins.WasQueried(entry.ToEntityEntry()) || HasGrown(entry, table => table.Deletes));

    private bool HasGrown(IUpdateEntry entry, Func<TableActivity, long> count) =>
        TablesOf(entry).Any(table =>
            count(activity.GetValueOrDefault(table)) > count(activityBefore.GetValueOrDefault(table)));

    private static IEnumerable<ITable> TablesOf(IUpdateEntry entry) =>
        entry.EntityType.GetTableMappings().Select(mapping => mapping.Table);
}

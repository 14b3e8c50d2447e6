/*-------------------------------------------------------------------------
 *
 * database.c
 *	  Looks a database up, also in a process that is connected to none.
 *
 * The catalog cache will not do there.  It detoasts the whole row, which needs
 * pg_class, and a few hundred grants move a database's ACL out of line.
 *
 *-------------------------------------------------------------------------
 */
#include "core/base/base.h"

#include "access/htup_details.h"
#include "access/table.h"
#include "catalog/pg_database.h"
#include "utils/fmgroids.h"

/* Whether a database exists.  If so, sets its name, unless that is NULL. */
bool
idem_find_database(Oid database, Name name)
{
	Relation	table = table_open(DatabaseRelationId, AccessShareLock);
	ScanKeyData key;
	SysScanDesc scan;
	HeapTuple	tuple;
	bool		found;

	ScanKeyInit(&key, Anum_pg_database_oid, BTEqualStrategyNumber, F_OIDEQ, ObjectIdGetDatum(database));
	scan = systable_beginscan(table, DatabaseOidIndexId, criticalSharedRelcachesBuilt, NULL, 1, &key);
	tuple = systable_getnext(scan);
	found = HeapTupleIsValid(tuple);
	if (found && name != NULL)
		*name = ((Form_pg_database) GETSTRUCT(tuple))->datname;
	systable_endscan(scan);
	table_close(table, AccessShareLock);
	return found;
}

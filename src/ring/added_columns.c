/*-------------------------------------------------------------------------
 *
 * added_columns.c
 *	  Reads and writes the columns that version 1.1 added to idem_ring.
 *
 * They are found by name: they are missing until ALTER EXTENSION UPDATE, and
 * columns that a user added earlier come before them.
 *
 *-------------------------------------------------------------------------
 */
#include "ring/ring_internal.h"

#include "access/htup_details.h"
#include "catalog/pg_type.h"
#include "executor/spi.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/datum.h"
#include "utils/rel.h"

enum
{
	ADDED_RETENTION,
	ADDED_PAUSED,
	ADDED_READER_ROUND,
	ADDED_READERS,
	ADDED_COLUMNS
};

/* Look up the attribute numbers; false if the SQL objects are older. */
static bool
find_columns(TupleDesc desc, int *attnums)
{
	static const char *const names[ADDED_COLUMNS] = {
		"retention", "paused", "reader_round", "readers"
	};
	static const Oid types[ADDED_COLUMNS] = {
		INTERVALOID, TEXTOID, INT4OID, INT8ARRAYOID
	};

	for (int i = 0; i < ADDED_COLUMNS; i++)
	{
		attnums[i] = SPI_fnumber(desc, names[i]);
		if (attnums[i] <= 0 || SPI_gettypeid(desc, attnums[i]) != types[i])
			return false;
	}
	return true;
}

void
idem_ring_read_added(Relation table, HeapTuple row, IdemRing *ring)
{
	TupleDesc	desc = RelationGetDescr(table);
	IdemReaders *readers = &ring->readers;
	int			attnums[ADDED_COLUMNS];
	Datum		values[ADDED_COLUMNS];
	bool		isnull[ADDED_COLUMNS];
	Datum	   *ids;
	int			configured = SPI_fnumber(desc, "configured_retention");

	if (configured > 0 && SPI_gettypeid(desc, configured) == INTERVALOID &&
		!heap_attisnull(row, configured, desc))
		ring->configured_retention =
			idem_interval_microseconds(DatumGetIntervalP(heap_getattr(row, configured, desc, isnull)));
	if (!find_columns(desc, attnums))
		return;
	for (int i = 0; i < ADDED_COLUMNS; i++)
		values[i] = heap_getattr(row, attnums[i], desc, &isnull[i]);

	if (!isnull[ADDED_RETENTION])
		ring->retention =
			idem_interval_microseconds(DatumGetIntervalP(values[ADDED_RETENTION]));
	if (!isnull[ADDED_PAUSED])
		ring->paused = TextDatumGetCString(values[ADDED_PAUSED]);
	if (isnull[ADDED_READER_ROUND] || isnull[ADDED_READERS])
		return;

	readers->round = DatumGetInt32(values[ADDED_READER_ROUND]);
	deconstruct_array(DatumGetArrayTypeP(values[ADDED_READERS]), INT8OID,
					  sizeof(int64), FLOAT8PASSBYVAL, TYPALIGN_DOUBLE,
					  &ids, NULL, &readers->count);
	readers->ids = palloc(readers->count * sizeof(int64));
	for (int i = 0; i < readers->count; i++)
		readers->ids[i] = DatumGetInt64(ids[i]);
}

static Datum
readers_array(const IdemReaders *readers)
{
	Datum	   *ids = palloc(readers->count * sizeof(Datum));

	for (int i = 0; i < readers->count; i++)
		ids[i] = Int64GetDatum(readers->ids[i]);
	return PointerGetDatum(construct_array(ids, readers->count, INT8OID,
										   sizeof(int64), FLOAT8PASSBYVAL,
										   TYPALIGN_DOUBLE));
}

/*
 * Update the row that this transaction has just written, if any of these
 * columns has changed, which is rare.  False if the update failed.
 */
bool
idem_ring_write_added(Relation table, const IdemRing *ring)
{
	TupleDesc	desc = RelationGetDescr(table);
	Interval	retention = {.time = ring->retention};
	bool		no_readers = !ring->has_snapshot_horizon || ring->readers.round == 0;
	Datum		added[ADDED_COLUMNS] = {
		IntervalPGetDatum(&retention),
		ring->paused != NULL ? CStringGetTextDatum(ring->paused) : (Datum) 0,
		Int32GetDatum(ring->readers.round),
		readers_array(&ring->readers)
	};
	bool		added_null[ADDED_COLUMNS] = {
		ring->retention == 0, ring->paused == NULL, no_readers, no_readers
	};
	int			attnums[ADDED_COLUMNS];
	Datum	   *values = palloc(desc->natts * sizeof(Datum));
	bool	   *isnull = palloc(desc->natts * sizeof(bool));
	bool		changed = false;
	List	   *rows;
	HeapTuple	row;

	if (!find_columns(desc, attnums))
		return true;
	rows = idem_read_rows(table, InvalidOid, NULL, 0);
	if (rows == NIL)
		return false;

	row = linitial(rows);
	heap_deform_tuple(row, desc, values, isnull);
	for (int i = 0; i < ADDED_COLUMNS; i++)
	{
		int			at = attnums[i] - 1;
		Form_pg_attribute column = TupleDescAttr(desc, at);

		if (isnull[at] == added_null[i] &&
			(isnull[at] || datum_image_eq(values[at], added[i],
										  column->attbyval, column->attlen)))
			continue;
		values[at] = added[i];
		isnull[at] = added_null[i];
		changed = true;
	}
	return !changed || idem_update_row(table, &row->t_self, desc->natts,
									   values, isnull, false) == TM_Ok;
}

/*-------------------------------------------------------------------------
 *
 * manifest.h
 *	  The table that tells a restored inbox what it should contain.
 *
 * A restore or a subscription copies each table separately, and any of them
 * may be left out or rejected.  idem_manifest has no key, so its rows are
 * always accepted next to those already there.  Rows that arrived in a load
 * are compared with the other tables before any consumer is served;
 * maintenance then replaces them with rows of its own.
 *
 * With the SQL objects of version 1.0 the manifest is always empty.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_MANIFEST_H
#define IDEM_MANIFEST_H

#include "store/store.h"

#include "nodes/execnodes.h"

/*
 * One fact about one table:
 *
 * idem_ring: its retention, and in "since" when it was last sealed.
 * idem_consumer: a consumer's id, name, creation time and retention.  Without
 * a name the consumer is gone, but may have left records.  Its position is
 * IDEM_REGISTERED if it was registered rather than found in the table.
 * idem_manifest: a note that a load wrote the named table, and when.
 * Any other: a witness, the key of one row that the table holds.  An older
 * copy of idem_stream has the same keys, so its witness includes the position.
 */
typedef struct IdemManifestEntry
{
	IdemRelation relation;
	int32		consumer_id;
	const char *name;
	TimestampTz since;
	int64		retention;		/* microseconds; 0 if not stated */
	int64		position;		/* of a stream; 0 if not stated */
	bool		loaded;			/* written by a restore or a subscription */
	ItemPointerData tid;
} IdemManifestEntry;

#define IDEM_REGISTERED 1

/* The tables that have a witness: the record tables and idem_stream. */
#define IDEM_WITNESSED_TABLES (IDEM_RECORD_TABLES + 1)
#define IDEM_WITNESSED(n) \
	((n) < IDEM_RECORD_TABLES ? IDEM_GENERATION(n) : IDEM_STREAM_TABLE)

/* manifest.c */
extern bool idem_manifest_try_lock(void);
extern List *idem_manifest_read(void);
extern List *idem_manifest_consumers(void);
extern const IdemManifestEntry *idem_manifest_find(const List *entries,
												   const IdemManifestEntry *like);
extern void idem_manifest_add_consumer(int32 id, const char *name,
									   TimestampTz created_at);
extern void idem_manifest_retire_consumer(int32 id, TimestampTz created_at);
extern void idem_manifest_drop_witnesses(int32 consumer_id, bool streams);
extern void idem_manifest_note_copy(const char *table_name);
extern bool idem_manifest_notes(const IdemManifestEntry *entry, IdemRelation table);
extern void idem_manifest_refresh(const List *manifest, int64 retention,
								  TimestampTz sealed_at);
extern void idem_manifest_prune(void);

/* contents.c */
extern bool idem_contents_try_lock(void);
extern bool idem_has_blocks(IdemRelation relation);
extern bool idem_has_rows(IdemRelation relation);
extern bool idem_consumer_has_rows(int32 id);
extern bool idem_choose_witness(IdemRelation relation, IdemManifestEntry *witness);
extern bool idem_witness_exists(const IdemManifestEntry *witness);

/* load_check.c */
extern void idem_load_check_init(void);
extern bool idem_load_is_pending(const List *manifest);
extern const char *idem_load_mismatch(const List *manifest);
extern bool idem_load_lacks_consumers(const List *manifest,
									  IdemManifestEntry *orphan);
extern void idem_require_whole_load(void);
extern void idem_note_record(Relation table, int32 consumer_id, IndexInfo *info);

#endif							/* IDEM_MANIFEST_H */

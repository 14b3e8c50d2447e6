/*-------------------------------------------------------------------------
 *
 * manifest.h
 *	  The table that tells a restored inbox what it should contain.
 *
 * A restore or a subscription copies each table separately, and any of them
 * may be left out or rejected.  idem_manifest has no key, so its rows are
 * always accepted next to those already there.  A dump adds the row count of
 * each table, and a load adds what arrived.  The two are compared before any
 * consumer is served.
 *
 * With the SQL objects of version 1.0 the manifest is always empty.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_MANIFEST_H
#define IDEM_MANIFEST_H

#include "store/store.h"

#include "nodes/execnodes.h"

/* All kinds but the first describe a load, and make up the ledger. */
typedef enum IdemEntryKind
{
	IDEM_ENTRY_STATE,			/* see below */
	IDEM_ENTRY_DUMPED,			/* the source table had this many rows */
	IDEM_ENTRY_COPIED,			/* one COPY brought this many rows */
	IDEM_ENTRY_INSERTED,		/* a dump's INSERTs brought this many rows */
	IDEM_ENTRY_SUBSCRIBED,		/* a subscription copied the table */
	IDEM_ENTRY_ABSENT,			/* the source's version has no such table */
	IDEM_ENTRY_MERGED,			/* there were other consumers already */
	IDEM_ENTRY_MISSING,			/* an earlier load lacked idem_stream */
	IDEM_ENTRY_KINDS
} IdemEntryKind;

/*
 * One fact about one table.
 *
 * The state of idem_ring is its retention, and in "since" when it was last
 * sealed.  That of idem_consumer is one consumer's id, name, creation time and
 * policy; without a name the consumer is gone, but may have left records.
 */
typedef struct IdemManifestEntry
{
	IdemEntryKind kind;
	IdemRelation relation;
	int32		consumer_id;
	const char *name;
	TimestampTz since;			/* in the ledger: when it was adopted */
	int64		retention;		/* microseconds; 0 if not stated */
	bool		renew;
	int64		rows;
	int32		hops;			/* dumps since the load */
	bool		adopted;		/* maintenance found the load complete */
	bool		loaded;			/* written by a restore or a subscription */
	TransactionId xmin;
	ItemPointerData tid;
} IdemManifestEntry;

#define IDEM_IS_STATE_OF(entry, table) \
	((entry)->kind == IDEM_ENTRY_STATE && (entry)->relation == (table))

/* The tables that decide outcomes: the record tables and idem_stream. */
#define IDEM_DATA_TABLES (IDEM_RECORD_TABLES + 1)
#define IDEM_DATA_TABLE(n) \
	((n) < IDEM_RECORD_TABLES ? IDEM_GENERATION(n) : IDEM_STREAM_TABLE)

/* Ledger entries, added up. */
typedef struct IdemLedgerSums
{
	int			entries[IDEM_RELATIONS][IDEM_ENTRY_KINDS];
	int64		dumped[IDEM_RELATIONS];
	int64		arrived[IDEM_RELATIONS];
} IdemLedgerSums;

typedef struct IdemVerdict
{
	const char *problem;		/* why to refuse every call, or NULL */
	bool		lacks_streams;	/* refuse the calls for streams */
} IdemVerdict;

/* manifest.c */
extern bool idem_manifest_try_lock(void);
extern bool idem_manifest_identify(Oid relid, IdemRelation *table);
extern List *idem_manifest_read(void);
extern void idem_manifest_insert(const IdemManifestEntry *entry);
extern bool idem_manifest_update(const IdemManifestEntry *entry);
extern void idem_manifest_delete(const IdemManifestEntry *entry);
extern List *idem_manifest_consumers(void);
extern const IdemManifestEntry *idem_manifest_find(const List *entries,
												   const IdemManifestEntry *like);
extern void idem_manifest_set_consumer(int32 id, const char *name,
									   TimestampTz created_at);
extern void idem_manifest_refresh(const List *manifest, int64 retention,
								  TimestampTz sealed_at);
extern void idem_manifest_prune(void);

/* contents.c */
extern bool idem_contents_try_lock(void);
extern bool idem_has_blocks(IdemRelation relation);
extern bool idem_consumer_has_rows(int32 id);
extern bool idem_find_any_row(IdemRelation relation, int32 *consumer_id);

/* subscription.c */
extern const char *idem_subscription_pause(void);
extern bool idem_subscription_changed(void);
extern void idem_subscription_note(Oid copying);

/* load_ledger.c */
extern void idem_ledger_sum(const List *manifest, bool with_adopted,
							IdemLedgerSums *sums);
extern bool idem_ledger_lost_consumers(const List *manifest);
extern IdemVerdict idem_ledger_verdict(const List *manifest);
extern void idem_ledger_adopt(const List *manifest);
extern void idem_ledger_clear(const List *manifest);

/* load_count.c */
extern void idem_load_count_statement(IdemRelation table, IdemEntryKind kind);
extern void idem_load_count_row(IdemRelation table, IdemEntryKind kind);
extern bool idem_load_merges(IdemRelation table);
extern List *idem_load_read_manifest(void);

/* load_detect.c */
extern void idem_load_detect_init(void);
extern void idem_note_row(Relation index, Relation table, ItemPointer tid,
						  IndexInfo *info);

/* load_check.c */
extern void idem_load_check_init(void);
extern bool idem_load_is_pending(const List *manifest);
extern const char *idem_load_mismatch(const List *manifest);
extern bool idem_load_lacks_consumers(const List *manifest, int32 *orphan);
extern bool idem_load_has_consumers(const List *manifest);
extern const char *idem_find_load_problem(const List *manifest, bool streams);
extern void idem_require_whole_load(bool streams);

#endif							/* IDEM_MANIFEST_H */

/*-------------------------------------------------------------------------
 *
 * manifest.h
 *	  The table in which each consumer states its name, number and retention.
 *
 * Records are filed under a number, and a data-only load into an inbox that
 * has consumers fails for idem_consumer alone.  idem_manifest has no key, so
 * the source's entries always arrive, and contradict the target's consumers if
 * the numbers differ.  Nothing here depends on how a row got into the table.
 *
 * Whoever changes the entries of a consumer holds a lock on its row.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_MANIFEST_H
#define IDEM_MANIFEST_H

#include "core/base/tally.h"
#include "core/table/table.h"

/* A row of idem_manifest or of idem_consumer. */
typedef struct IdemManifestEntry
{
	int32		id;
	const char *name;			/* may be NULL if removed */
	TimestampTz since;			/* created_at, which survives renaming */
	Interval	retention;		/* zero: none */
	bool		renew;
	bool		removed;		/* on purpose, but it left rows behind */
	HeapTuple	row;
} IdemManifestEntry;

#define IDEM_STATED_RETENTION(entry) idem_interval_microseconds(&(entry)->retention)

/* All entries with one number, and the consumer that has it, if any. */
typedef struct IdemManifestGroup
{
	int32		id;
	const IdemManifestEntry *consumer;
	List	   *entries;
} IdemManifestGroup;

/* subscription.c */
extern const char *idem_subscription_pause(void);

/* manifest.c */
extern bool idem_manifest_is_current(void);
extern IdemManifestEntry *idem_consumer_entry(Relation table, HeapTuple row);
extern List *idem_consumer_entries(int32 id, Snapshot snapshot);
extern List *idem_consumer_named(const char *name, Snapshot snapshot);
extern List *idem_manifest_entries(int32 id, const char *name, Snapshot snapshot);
extern List *idem_manifest_groups(void);
extern bool idem_manifest_describes(const IdemManifestEntry *entry,
									const IdemManifestEntry *consumer);
extern void idem_manifest_insert(const IdemManifestEntry *entry);
extern bool idem_manifest_lock(bool wait);
extern bool idem_manifest_delete(const IdemManifestEntry *entry, bool wait);
extern void idem_manifest_retire(const IdemManifestEntry *entry);
extern int64 idem_manifest_retention(void);
extern void idem_manifest_state_retention(int64 retention);
extern void idem_manifest_replace_retention(const Interval *retention);
extern Interval idem_manifest_min_retention(void);
extern void idem_manifest_replace_min_retention(const Interval *minimum);
extern bool idem_manifest_registered_only(void);
extern void idem_manifest_replace_registered_only(bool refuse);
extern int64 idem_manifest_misdating(TimestampTz after);
extern void idem_manifest_state_misdating(TimestampTz reading, int64 distance);

/* manifest_sync.c */
extern void idem_manifest_replace(const IdemManifestEntry *before,
								  const IdemManifestEntry *after);
extern bool idem_manifest_refresh(const char **problem);

/* load_check.c */
extern const char *idem_find_load_problem(const List *groups);
extern void idem_check_load(const char *name, int32 id);

#endif							/* IDEM_MANIFEST_H */

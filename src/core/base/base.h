/*-------------------------------------------------------------------------
 *
 * base.h
 *	  The lowest layer: what knows nothing of records.
 *
 * Promises the extension's own objects by OID, the arguments of its SQL
 * functions with an error context that names message and consumer, message
 * ids and fingerprints as values, settings (settings.h) and what this
 * transaction has counted (tally.h).  It does not know what a table's rows
 * mean, nor who asks.
 *
 * Invariants: no lock but those asked for, a table's always before its
 * index's; no buffer is ever held.  Results live in the memory context of the
 * caller, but for the catalog: that is the backend's, and good until the next
 * invalidation is accepted.  Who keeps something of a relation across that is
 * called, see idem_call_on_change().
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_BASE_H
#define IDEM_BASE_H

#include "postgres.h"

#include "datatype/timestamp.h"
#include "fmgr.h"
#include "storage/lockdefs.h"
#include "utils/array.h"
#include "utils/relcache.h"
#include "utils/timestamp.h"

#include "core/base/compat.h"
#include "core/base/invariant.h"

/* The longest message id and consumer name, in bytes. */
#define IDEM_MAX_ID_BYTES 1024

/* The longest fingerprint, in bytes: SHA-512. */
#define IDEM_MAX_FINGERPRINT_BYTES 64

/*
 * The tables of records are numbered: first the three generations and
 * idem_kept, which older versions filled, and then idem_record.
 */
#define IDEM_GENERATIONS 3
#define IDEM_KEPT IDEM_GENERATIONS
#define IDEM_OLD_TABLES (IDEM_KEPT + 1)
#define IDEM_RECENT IDEM_OLD_TABLES
#define IDEM_RECORD_TABLES (IDEM_RECENT + 1)

/* Holds the shared SQL functions; see schema/core/base/private_schema.extension.sql. */
#define IDEM_PRIVATE_SCHEMA "idem_inbox_private"

typedef enum IdemOutcome
{
	IDEM_CLAIMED,
	IDEM_DUPLICATE,
	IDEM_BUSY,
	IDEM_IN_PROGRESS,
	IDEM_NEEDS_RECONCILIATION,
	IDEM_MISMATCH,
	IDEM_OUT_OF_ORDER
} IdemOutcome;

#define IDEM_OUTCOMES (IDEM_OUT_OF_ORDER + 1)

extern const char *const idem_outcome_labels[IDEM_OUTCOMES];

/* The extension's relations; their names are in catalog.c. */
typedef enum IdemRelation
{
	IDEM_RING_TABLE,
	IDEM_RING_KEY,
	IDEM_CONSUMER_TABLE,
	IDEM_CONSUMER_NAME_KEY,
	IDEM_CONSUMER_NUMBERS,		/* a sequence */
	IDEM_QUARANTINE_TABLE,
	IDEM_QUARANTINE_KEY,
	IDEM_RESOLUTION_TABLE,
	IDEM_STREAM_TABLE,
	IDEM_STREAM_KEY,
	IDEM_MANIFEST_TABLE,
	IDEM_OUTBOX_TABLE,
	IDEM_OUTBOX_KEY,
	IDEM_OUTBOX_CLAIM_INDEX,
	IDEM_OUTBOX_AGE_INDEX,
	IDEM_SEGMENT_TABLE,
	IDEM_SEGMENT_KEY,
	IDEM_BLOCK_TABLE,
	IDEM_BLOCK_KEY,
	IDEM_FILTER_TABLE,
	IDEM_FILTER_KEY,
	IDEM_LETTER_TABLE,
	IDEM_LETTER_KEY,
	IDEM_WAKEUP_TABLE,
	IDEM_FIRST_RECORDS,
	IDEM_RELATIONS = IDEM_FIRST_RECORDS + 3 * IDEM_RECORD_TABLES
} IdemRelation;

/* A table of records and its indexes.  Nothing in idem_kept is unfinished. */
#define IDEM_RECORDS(n) ((IdemRelation) (IDEM_FIRST_RECORDS + 3 * (n)))
#define IDEM_RECORDS_KEY(n) ((IdemRelation) (IDEM_RECORDS(n) + 1))
#define IDEM_RECORDS_UNFINISHED(n) ((IdemRelation) (IDEM_RECORDS(n) + 2))

/* A version of the SQL objects as a number, so that 1.10 follows 1.9. */
#define IDEM_SQL_VERSION(major, minor) ((major) * 1000 + (minor))

/* Older SQL objects can be dumped, pg_upgraded and updated, but not used. */
#define IDEM_OLDEST_SERVED IDEM_SQL_VERSION(3, 0)

/* The row of pg_extension. */
typedef struct IdemExtension
{
	Oid			schema;
	Oid			owner;
	int			version;		/* see IDEM_SQL_VERSION() */
} IdemExtension;

/* The extension's objects in this database. */
typedef struct IdemCatalog
{
	IdemExtension extension;	/* updates that add no table may go unnoticed */
	Oid			relations[IDEM_RELATIONS];
	Oid			owner;			/* of the tables */
	Oid			private_schema;
	Oid			outcomes[IDEM_OUTCOMES];
} IdemCatalog;

/* How long a call may wait for other transactions. */
typedef struct IdemPatience
{
	bool		bounded;
	TimestampTz until;
} IdemPatience;

/*
 * A call about one message: its arguments, and the error context that names
 * them in every error.
 */
typedef struct IdemCall
{
	ErrorContextCallback context;
	const char *function;
	Datum		message_id;		/* an idem_message_id; 0: there is none */
	text	   *given_id;		/* the text that is to become it */
	int			position;		/* in a batch, from 1; 0: there is none */
	char	   *consumer_name;
} IdemCall;

/*
 * For tests only, which know it by its name: called at the points of a claim
 * where packing or a page split could hurt.
 */
typedef void (*IdemClaimHook) (const char *point);
extern PGDLLEXPORT IdemClaimHook idem_claim_hook;

#define IDEM_AT_POINT(point) \
	do { if (unlikely(idem_claim_hook != NULL)) idem_claim_hook(point); } while (0)

/*
 * Without preloading there is no shared memory, so the processes of a server
 * find each other by locks, of a type that SQL cannot take.  Every version of
 * the library must use the same tags.
 */
typedef enum IdemServerLock
{
	IDEM_LOCK_LAUNCHER = 1,		/* see worker/autostart.c */
	IDEM_LOCK_LAST_ERRORS = 4	/* see worker/last_error.c */
} IdemServerLock;

#define IDEM_SERVER_LOCK_CLASS 0x6964656d	/* "idem" */
#define IDEM_SERVER_LOCK(kind, value) \
	{0, IDEM_SERVER_LOCK_CLASS, (value), (kind), LOCKTAG_USERLOCK, USER_LOCKMETHOD}

/* call.c */
extern void (*idem_writing_call_hook) (void);
extern void idem_call_start(IdemCall *call, const char *function,
							FunctionCallInfo fcinfo, int message_argno,
							int consumer_argno, bool writes);
extern void idem_call_end(IdemCall *call);
extern void idem_call_take_message(IdemCall *call, Datum id, Oid type);
extern void idem_prevent_if_read_only(const char *function);
extern void idem_patience_arg(FunctionCallInfo fcinfo, int argno,
							  IdemPatience *patience);
extern const Interval *idem_interval_arg(FunctionCallInfo fcinfo, int argno,
										 const char *name);
extern Datum *idem_array_elements(ArrayType *array, Oid *type, bool **isnull, int *n);
extern int64 idem_interval_microseconds(const Interval *interval);
extern TimestampTz idem_interval_end(const Interval *interval,
									 TimestampTz now);
extern Datum idem_describe_caller(void);

/* catalog.c */
extern const IdemCatalog *idem_catalog(void);
extern void idem_catalog_init(void);
extern void idem_call_on_change(IdemRelation relation, void (*function) (void));
extern Oid	idem_relation(IdemRelation relation);
extern bool idem_relation_exists(IdemRelation relation);
extern const char *idem_relation_name(IdemRelation relation);
extern bool idem_lock(IdemRelation table, LOCKMODE lockmode, bool wait);
extern bool idem_holds_lock(Oid relid, LOCKMODE lockmode);
extern void idem_unlock(IdemRelation table, LOCKMODE lockmode);
extern Relation idem_table_open(IdemRelation table, LOCKMODE lockmode);
extern Relation idem_index_open(IdemRelation index, LOCKMODE lockmode);

/* database.c */
extern bool idem_find_database(Oid database, Name name);

/* install.c */
extern IdemExtension idem_read_extension(void);
extern Oid	idem_find_private_schema(void);
extern void idem_refuse_old_objects(void);

/* durable.c */
extern void idem_durable_init(void);
extern Size idem_durable_size(void);
extern void idem_durable_start(void);
extern void idem_durable_note_write(void);
extern bool idem_await_xid_durable(TransactionId xid, const IdemPatience *patience);
extern bool idem_await_all_durable(const IdemPatience *patience);
extern bool idem_await_durable(HeapTuple row, const IdemPatience *patience);

/* sequence.c */
extern int64 idem_sequence_last(IdemRelation name);
extern int64 idem_sequence_next(IdemRelation name);

/* wait.c */
extern void idem_sleep(long ms, uint32 wait_event);
extern bool idem_pause(const IdemPatience *patience, long *pause,
					   uint32 wait_event);
extern void idem_wait_for_older(void);
extern uint32 idem_claim_wait_event(void);
extern bool idem_wait_for_xact(TransactionId xid, const IdemPatience *patience);

/* message_key.c */
extern Oid	idem_id_type(Oid type);
extern text *idem_id_text(Datum id, Oid type);
extern Datum idem_message_id_make(text *message_id);
extern Datum idem_message_id_convert(Datum id, Oid type);
extern char *idem_message_id_text(Datum message_id);
extern Datum idem_message_id_text_datum(Datum message_id);
extern int	idem_message_id_compare(Datum a, Datum b);
extern FmgrInfo *idem_message_id_equality(void);

#endif							/* IDEM_BASE_H */

/*-------------------------------------------------------------------------
 *
 * compat.h
 *	  Every difference between PostgreSQL versions or between compilers,
 *	  with its reason.
 *
 * No other file asks for PG_VERSION_NUM, or uses an extension of GCC.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_COMPAT_H
#define IDEM_COMPAT_H

#include "access/genam.h"
#include "access/nbtree.h"
#include "access/tableam.h"
#include "replication/walsender_private.h"
#include "storage/lmgr.h"
#include "storage/lock.h"
#include "storage/procarray.h"
#include "utils/guc_tables.h"
#include "utils/wait_event.h"

#if PG_VERSION_NUM < 150000
#error "idem_inbox needs PostgreSQL 15 or later"
#endif

/* 15.1 renamed this function. */
#if PG_VERSION_NUM < 150001
#define InitMaterializedSRF SetSingleFuncCall
#endif

/* 17 passes the statement, for event triggers. */
#if PG_VERSION_NUM >= 170000
#define idem_reindex_index(index, persistence, params) reindex_index(NULL, index, false, persistence, params)
#else
#define idem_reindex_index(index, persistence, params) reindex_index(index, false, persistence, params)
#endif

/* These are only hints, so a compiler that lacks them can do without. */
#ifdef __GNUC__
#define idem_prefetch(address) __builtin_prefetch(address)
#define idem_prefetch_for_write(address) __builtin_prefetch(address, 1)
#else
#define idem_prefetch(address) ((void) (address))
#define idem_prefetch_for_write(address) ((void) (address))
#endif

/* 15 declares a tree walker's parameters as "()", which in C23 means that it has none. */
#if PG_VERSION_NUM >= 160000
#define IDEM_WALKER(function) (function)
#else
#define IDEM_WALKER(function) ((bool (*) ()) (pg_funcptr_t) (function))
#endif

/*
 * 16 tells apart updates that must enter every index, only summarizing ones
 * (BRIN) or none; before, an update entered every index or none.
 */
#if PG_VERSION_NUM >= 160000
typedef TU_UpdateIndexes IdemUpdatedIndexes;
#define IDEM_NO_INDEXES TU_None
#define IDEM_ALL_INDEXES TU_All
#else
typedef bool IdemUpdatedIndexes;
#define IDEM_NO_INDEXES false
#define IDEM_ALL_INDEXES true
#endif

/* 19 takes flags instead of booleans. */
#if PG_VERSION_NUM >= 190000
#define idem_insert_index_tuples(target, slot, estate, update, which) \
	ExecInsertIndexTuples(target, estate, ((update) ? EIIT_IS_UPDATE : 0) | \
						  ((which) == TU_Summarizing ? EIIT_ONLY_SUMMARIZING : 0), \
						  slot, NIL, NULL)
#elif PG_VERSION_NUM >= 160000
#define idem_insert_index_tuples(target, slot, estate, update, which) \
	ExecInsertIndexTuples(target, slot, estate, update, false, NULL, NIL, \
						  (which) == TU_Summarizing)
#else
#define idem_insert_index_tuples(target, slot, estate, update, which) \
	ExecInsertIndexTuples(target, slot, estate, update, false, NULL, NIL)
#endif

/* 16 and 18 added arguments for MERGE. */
#if PG_VERSION_NUM >= 180000
#define idem_before_update(estate, epq, target, tid, slot) \
	ExecBRUpdateTriggers(estate, epq, target, tid, NULL, slot, NULL, NULL, false)
#define idem_before_delete(estate, epq, target, tid) \
	ExecBRDeleteTriggers(estate, epq, target, tid, NULL, NULL, NULL, NULL, false)
#elif PG_VERSION_NUM >= 160000
#define idem_before_update(estate, epq, target, tid, slot) \
	ExecBRUpdateTriggers(estate, epq, target, tid, NULL, slot, NULL, NULL)
#define idem_before_delete(estate, epq, target, tid) \
	ExecBRDeleteTriggers(estate, epq, target, tid, NULL, NULL, NULL, NULL)
#else
#define idem_before_update(estate, epq, target, tid, slot) \
	ExecBRUpdateTriggers(estate, epq, target, tid, NULL, slot, NULL)
#define idem_before_delete(estate, epq, target, tid) \
	ExecBRDeleteTriggers(estate, epq, target, tid, NULL, NULL)
#endif

/*
 * A range table of one entry.  16 moved the updated columns to a separate
 * node; 18 also wants the set of unpruned relations.
 */
#if PG_VERSION_NUM >= 180000
#define IDEM_UNPRUNED_ARG , bms_make_singleton(1)
#else
#define IDEM_UNPRUNED_ARG
#endif
#if PG_VERSION_NUM >= 160000
#define idem_init_range_table(estate, rte, updated) \
	do { \
		List *permissions = NIL; \
		addRTEPermissionInfo(&permissions, rte)->updatedCols = (updated); \
		ExecInitRangeTable(estate, list_make1(rte), permissions IDEM_UNPRUNED_ARG); \
	} while (0)
#else
#define idem_init_range_table(estate, rte, updated) \
	((rte)->updatedCols = (updated), ExecInitRangeTable(estate, list_make1(rte)))
#endif

/*
 * Whether commits wait for standbys.  The minor releases of May 2025 turned this
 * byte from a bool into two flags, so its meaning depends on the server that
 * runs, and not on the headers.
 */
#ifdef SYNC_STANDBY_INIT
#define idem_sync_standbys_byte(control) (*(const volatile uint8 *) &(control)->sync_standbys_status)
#else
#define idem_sync_standbys_byte(control) (*(const volatile uint8 *) &(control)->sync_standbys_defined)
#define SYNC_STANDBY_INIT 1
#define SYNC_STANDBY_DEFINED 2
#endif
#define IDEM_SYNC_FLAGS_SINCE \
	(PG_VERSION_NUM < 160000 ? 150013 : PG_VERSION_NUM < 170000 ? 160009 : 170005)

/* 19 can restrict this to one database, or to committing transactions. */
#if PG_VERSION_NUM >= 190000
#define idem_oldest_xid_in_cluster() GetOldestActiveTransactionId(false, true)
#else
#define idem_oldest_xid_in_cluster() GetOldestActiveTransactionId()
#endif

/*
 * 18 counts index searches for EXPLAIN; nobody asks for them here.  19 wants
 * to know what a scan is for.
 */
#if PG_VERSION_NUM >= 190000
#define idem_index_beginscan(heap, index, snapshot, nkeys) \
	index_beginscan(heap, index, snapshot, NULL, nkeys, 0, SO_NONE)
#elif PG_VERSION_NUM >= 180000
#define idem_index_beginscan(heap, index, snapshot, nkeys) \
	index_beginscan(heap, index, snapshot, NULL, nkeys, 0)
#else
#define idem_index_beginscan(heap, index, snapshot, nkeys) \
	index_beginscan(heap, index, snapshot, nkeys, 0)
#endif

/* ... and what one of a table is for. */
#if PG_VERSION_NUM >= 190000
#define idem_beginscan(table, snapshot) \
	table_beginscan(table, snapshot, 0, NULL, SO_NONE)
#define idem_beginscan_tidrange(table, snapshot, from, to) \
	table_beginscan_tidrange(table, snapshot, from, to, SO_NONE)
#else
#define idem_beginscan(table, snapshot) \
	table_beginscan(table, snapshot, 0, NULL)
#define idem_beginscan_tidrange(table, snapshot, from, to) \
	table_beginscan_tidrange(table, snapshot, from, to)
#endif

/* 19 requires this call after a descriptor's attributes have been set. */
#if PG_VERSION_NUM < 190000
#define TupleDescFinalize(desc) ((void) 0)
#endif

/* 19 has options, and no flag for moving to another partition. */
#if PG_VERSION_NUM >= 190000
#define idem_tuple_update(table, tid, slot, cid, wait, failure, lockmode, updated) \
	table_tuple_update(table, tid, slot, cid, 0, InvalidSnapshot, \
					   InvalidSnapshot, wait, failure, lockmode, updated)
#define idem_tuple_delete(table, tid, cid, wait, failure) \
	table_tuple_delete(table, tid, cid, 0, InvalidSnapshot, InvalidSnapshot, \
					   wait, failure)
#else
#define idem_tuple_update(table, tid, slot, cid, wait, failure, lockmode, updated) \
	table_tuple_update(table, tid, slot, cid, InvalidSnapshot, \
					   InvalidSnapshot, wait, failure, lockmode, updated)
#define idem_tuple_delete(table, tid, cid, wait, failure) \
	table_tuple_delete(table, tid, cid, InvalidSnapshot, InvalidSnapshot, \
					   wait, failure, false)
#endif

/* Later versions get an index scan until table/descent.c is tested there. */
#ifndef IDEM_DESCENT_TESTED
#define IDEM_DESCENT_TESTED (PG_VERSION_NUM < 200000)
#endif

/* 16 checks the privileges on most kinds of object with one function. */
#if PG_VERSION_NUM >= 160000
#define idem_function_aclcheck(function, role, mode) \
	object_aclcheck(ProcedureRelationId, function, role, mode)
#else
#define idem_function_aclcheck(function, role, mode) \
	pg_proc_aclcheck(function, role, mode)
#endif

/* 16 renamed the place of a relation's file. */
#if PG_VERSION_NUM >= 160000
typedef RelFileLocator IdemLocator;
#define idem_locator(rel) ((rel)->rd_locator)
#define idem_locator_number(locator) ((locator).relNumber)
#else
typedef RelFileNode IdemLocator;
#define idem_locator(rel) ((rel)->rd_node)
#define idem_locator_number(locator) ((locator).relNode)
#endif

/* 19 has more of a buffer in its state. */
#if PG_VERSION_NUM >= 190000
#define idem_buffer_state(descriptor) pg_atomic_read_u64(&(descriptor)->state)
#else
#define idem_buffer_state(descriptor) pg_atomic_read_u32(&(descriptor)->state)
#endif

/* 16 renamed what is counted of a database: the rows that were written there. */
#if PG_VERSION_NUM >= 160000
#define idem_rows_written(entry) \
	((entry)->tuples_inserted + (entry)->tuples_updated + (entry)->tuples_deleted)
#else
#define idem_rows_written(entry) \
	((entry)->n_tuples_inserted + (entry)->n_tuples_updated + (entry)->n_tuples_deleted)
#endif

/* The server's entry for a setting that exists.  16 exports the lookup by name. */
#if PG_VERSION_NUM >= 160000
#define idem_setting_entry(name) find_option(name, false, false, ERROR)
#else
static inline struct config_generic *
idem_setting_entry(const char *name)
{
	struct config_generic **settings = get_guc_variables();

	for (int i = 0; i < GetNumConfigOptions(); i++)
	{
		if (pg_strcasecmp(settings[i]->name, name) == 0)
			return settings[i];
	}
	elog(ERROR, "setting \"%s\" does not exist", name);
}
#endif

/* Where a setting's value comes from. */
#define idem_setting_source(name) (idem_setting_entry(name)->source)

/* 18 can log a failed try; a poll must not fill the log. */
#if PG_VERSION_NUM >= 180000
#define idem_try_xact_wait(xid) ConditionalXactLockTableWait(xid, false)
#else
#define idem_try_xact_wait(xid) ConditionalXactLockTableWait(xid)
#endif

/* From 17 on an interval can be infinite. */
#if PG_VERSION_NUM >= 170000
#define idem_interval_is_infinite(interval) INTERVAL_NOT_FINITE(interval)
#else
#define idem_interval_is_infinite(interval) ((void) (interval), false)
#endif

/* 17 can also ask for any stronger lock. */
#if PG_VERSION_NUM >= 170000
#define idem_lock_held(tag, mode) LockHeldByMe(tag, mode, false)
#else
#define idem_lock_held(tag, mode) LockHeldByMe(tag, mode)
#endif

/* From 17 on an extension's waits have names, given once in a backend. */
#if PG_VERSION_NUM >= 170000
#define idem_wait_event(number, name) \
	(*(number) != 0 ? *(number) : (*(number) = WaitEventExtensionNew(name)))
#else
#define idem_wait_event(number, name) ((void) (number), PG_WAIT_EXTENSION)
#endif

/* Up to 18, shared hash tables may grow. */
#if PG_VERSION_NUM >= 190000
#define idem_shmem_hash(name, size, info, flags) \
	ShmemInitHash(name, size, info, flags)
#else
#define idem_shmem_hash(name, size, info, flags) \
	ShmemInitHash(name, size, size, info, flags)
#endif

/* 17 added pushed-down clauses to a foreign path, and 18 disabled nodes. */
#if PG_VERSION_NUM >= 180000
#define idem_foreign_path(root, rel, rows, cost, outer) \
	create_foreignscan_path(root, rel, NULL, rows, 0, 0, cost, NIL, outer, NULL, NIL, NIL)
#elif PG_VERSION_NUM >= 170000
#define idem_foreign_path(root, rel, rows, cost, outer) \
	create_foreignscan_path(root, rel, NULL, rows, 0, cost, NIL, outer, NULL, NIL, NIL)
#else
#define idem_foreign_path(root, rel, rows, cost, outer) \
	create_foreignscan_path(root, rel, NULL, rows, 0, cost, NIL, outer, NULL, NIL)
#endif

#endif							/* IDEM_COMPAT_H */

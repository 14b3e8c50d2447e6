/*-------------------------------------------------------------------------
 *
 * consumer.h
 *	  The consumers: number, policy, and who may act for them.
 *
 * A backend keeps those it met, until an invalidation; they are returned by
 * value.  Who asks for one without being a member of its owner gets an error.
 * One that a claim is the first to name is registered outside of the claim's
 * transaction, by whoever above has offered that.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_CONSUMER_H
#define IDEM_CONSUMER_H

#include "core/table/table.h"

#include "nodes/pg_list.h"

/* What a call needs to know of a consumer. */
typedef struct IdemConsumer
{
	int32		id;
	Oid			owner;			/* InvalidOid: no such role (any more) */
	bool		renews;			/* retention begins anew at each delivery */
	bool		has_lease;
	Interval	lease;
	bool		leaving;		/* nothing is claimed for it any more */
} IdemConsumer;

/*
 * Has a consumer inserted for a role in a transaction of its own, and waits
 * for its commit; false: that could not be done.
 */
typedef bool (*IdemRegistrar) (const char *name, const char *owner);

/* A table whose rows are filed under a consumer's number. */
typedef struct IdemFiledTable
{
	IdemRelation table;
	IdemRelation index;
} IdemFiledTable;

/* contents.c */
extern const IdemFiledTable idem_filed_tables[];
extern const int idem_filed_table_count;
extern bool idem_consumer_has_rows(int32 id);

/* consumer.c */
extern bool idem_consumer_find(const char *name, IdemConsumer *consumer);
extern bool idem_consumer_is_cached(const char *name);
extern void idem_consumer_init(void);
extern bool idem_consumers_changed(void);
extern int32 idem_consumer_id(const char *name);
extern const char *idem_consumer_name(int32 id);

/* consumer_lock.c */
extern bool idem_consumer_lock(bool to_register, const IdemPatience *patience,
							   List **held);
extern bool idem_consumer_try_lock_rows(List **held);
extern void idem_consumer_unlock(List *held);

/* auto_register.c */
extern void idem_consumer_check_unknown(const char *name);

/* register.c */
extern void idem_call_to_register(IdemRegistrar function);
extern IdemProbe idem_consumer_insert(const char *name, const char *owner,
									  TransactionId *pending);
extern bool idem_consumer_find_or_register(const char *name,
										   const IdemPatience *patience,
										   IdemConsumer *consumer);
extern TimestampTz idem_consumer_set_created(const char *name,
											 TimestampTz created_at);
extern void idem_consumer_delete(const char *name);

#endif							/* IDEM_CONSUMER_H */

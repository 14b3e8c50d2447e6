/*-------------------------------------------------------------------------
 *
 * settings.h
 *	  The settings idem_inbox.*, for those who read them.
 *
 * They lie below everything.  Whoever includes this depends on what somebody
 * configured, and on what a session set; settings.c says who may set what.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_SETTINGS_H
#define IDEM_SETTINGS_H

#define IDEM_DEFAULT_RETENTION (14 * USECS_PER_DAY)

extern bool idem_auto_register;
extern char *idem_consumer_owner;	/* empty: the current role */
extern int	idem_lease;			/* in milliseconds */
extern int	idem_naptime;		/* in seconds */
extern int	idem_obsolete_retention;	/* in seconds */
extern bool idem_worker;
extern bool idem_autostart;
extern int	idem_log_maintenance_min_duration;	/* in milliseconds; -1: off */
extern int	idem_max_result;	/* in bytes */
extern int	idem_attention_after;	/* in seconds */
extern bool idem_require_finish;
extern bool idem_log_strict;
extern int	idem_max_consumers; /* at the server's start */
extern int	idem_max_failing;	/* at the server's start */

extern void idem_settings_init(void);

/* A value that ALTER DATABASE or ALTER ROLE has stored. */
typedef struct IdemStoredSetting
{
	Oid			role;			/* InvalidOid: all roles */
	Oid			database;		/* InvalidOid: all databases */
	const char *value;			/* not validated */
} IdemStoredSetting;

/* stored_settings.c */
extern List *idem_stored_settings(const char *name);

#endif							/* IDEM_SETTINGS_H */

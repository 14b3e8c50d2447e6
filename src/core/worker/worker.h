/*-------------------------------------------------------------------------
 *
 * worker.h
 *	  The top: the start of the library, the launcher and its workers, and
 *	  the registrar.
 *
 * Promises that every database with the extension is maintained, and that
 * nothing that happens in one of them ends the rounds or fills the server's
 * log.  It does not know what a step does, only whether there was one to
 * take.  Nobody but the server calls it, and whoever registers a consumer.
 *
 * Invariants.  The launcher belongs to no database and holds no lock that a
 * worker needs while it waits for one.  A worker does each part in a
 * transaction of its own, as the tables' owner, in a restricted context, with a
 * lock on the extension.  What both tell each other lies in one segment of
 * dynamic shared memory, written by one of them at a time.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_WORKER_H
#define IDEM_WORKER_H

#include "core/base/base.h"

extern const char *const idem_library_version;

extern void idem_launcher_init(void);
extern void idem_autostart_init(void);
extern void idem_registrar_init(void);
extern PGDLLEXPORT void idem_launcher_main(Datum arg);
extern PGDLLEXPORT void idem_registrar_main(Datum arg);
extern PGDLLEXPORT void idem_worker_main(Datum arg);

/* Libraries before 1.14 would crash without preloading, and lack these names. */
extern PGDLLEXPORT void idem_autostarted_launcher_main(Datum arg);
extern PGDLLEXPORT void idem_autostarted_worker_main(Datum arg);

#endif							/* IDEM_WORKER_H */

/*-------------------------------------------------------------------------
 *
 * autostarted_launcher.c
 *	  The life of a launcher that a session has started.
 *
 * It makes the same rounds as a preloaded one.  But it ends when no inbox has
 * idem_inbox.autostart on, when idem_inbox.worker is off, or if it never gets a
 * slot for a worker.  The next writing call starts another one, so it may end
 * too early.  It gives way to a successor when the library's file changes.
 *
 *-------------------------------------------------------------------------
 */
#include "core/worker/worker_internal.h"
#include "core/worker/last_error.h"

/* See end_if_starved(). */
#define MOST_STARVED_ROUNDS 10

/* A worker does not begin if the library's file has been replaced or removed. */
static void
replace_if_outdated(const IdemVisit *visit)
{
	if (!visit->has_begun)
		idem_end_launcher(true);
}

/*
 * A launcher that has taken the server's last slot starts no worker, so it can
 * never learn that it is no longer wanted.  It gives that slot back, and a
 * writing call starts another launcher.  One that has had a worker waits,
 * because its shortage may pass while nobody writes.
 */
static void
end_if_starved(void)
{
	static int	starved_rounds = 0;

	if (!idem_launcher_is_starved() || ++starved_rounds < MOST_STARVED_ROUNDS)
		return;

	ereport(LOG,
			(errcode(ERRCODE_CONFIGURATION_LIMIT_EXCEEDED),
			 errmsg("idem_inbox launcher ends after %d rounds without a slot for a worker", starved_rounds),
			 errdetail("A writing call starts it again."),
			 errhint("You might need to increase max_worker_processes.")));
	idem_end_launcher(false);
}

static void
end_if_useless(void)
{
	end_if_starved();
	if (!idem_launcher_may_be_needed())
		idem_end_launcher(false);
}

static void
give_slot_back(void)
{
	idem_end_launcher(false);
}

void
idem_autostarted_launcher_main(Datum arg)
{
	static const IdemLauncherKind autostarted = {
		.worker_function = "idem_autostarted_worker_main",
		.after_visit = replace_if_outdated,
		.after_round = end_if_useless,
		.while_off = give_slot_back
	};

	if (!idem_become_launcher())
		return;
	idem_last_error_create();
	idem_launcher_run(&autostarted);
}

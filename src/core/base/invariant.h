/*-------------------------------------------------------------------------
 *
 * invariant.h
 *	  Assertions that also run in a server that was built without them.
 *
 * Assert() needs a server configured with --enable-cassert, which no package
 * is.  These are compiled there, and with -DIDEM_USE_ASSERTS, as "make sanitize"
 * passes.  Otherwise a condition is only type-checked, and costs nothing.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_INVARIANT_H
#define IDEM_INVARIANT_H

#if defined(IDEM_USE_ASSERTS) || defined(USE_ASSERT_CHECKING)
#define IDEM_ASSERTS_ENABLED true
#else
#define IDEM_ASSERTS_ENABLED false
#endif

/* An ERROR could be caught, or be what a test expects. */
#define IDEM_ASSERT(condition) \
	do { \
		if (IDEM_ASSERTS_ENABLED && !(condition)) \
			elog(PANIC, "failed assertion \"%s\" at %s:%d", #condition, __FILE__, __LINE__); \
	} while (0)

#endif							/* IDEM_INVARIANT_H */

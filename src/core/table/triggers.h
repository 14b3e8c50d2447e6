/*-------------------------------------------------------------------------
 *
 * triggers.h
 *	  Tells the extension's own triggers from those that users have added.
 *
 *-------------------------------------------------------------------------
 */
#ifndef IDEM_TRIGGERS_H
#define IDEM_TRIGGERS_H

#include "core/base/base.h"

#include "utils/reltrigger.h"

extern bool idem_is_own_trigger(const Trigger *trigger);
extern bool idem_has_user_triggers(Relation table);

#endif							/* IDEM_TRIGGERS_H */

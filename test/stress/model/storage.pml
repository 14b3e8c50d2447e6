/*
 * storage.pml
 *	  One message, claimed, renewed and forgotten while maintenance packs, merges
 *	  and expires.  Most inlines are named after C functions.
 *
 * Each atomic block is one read or one commit.  Macros in upper case
 * that are tested with #ifdef plant a fault; see ./run.
 */

#define MAINTENANCE (SESSIONS + 1)
#define I (_pid + 1)
#define ALL ((1 << SESSIONS) - 1)
#define has_me(set) ((set & 1 << _pid) != 0)
#define leave(set) set = set & ~(1 << _pid)

/* A bit that is no longer needed is set, so that equivalent states coincide. */
#define ignore(set) set = set | 1 << _pid

mtype = { ABSENT, COMPLETED, FORGOTTEN, PACKED, PENDING, CLAIM, RENEW, FORGET };

/* idem_record: the committed row, and who is changing it */
mtype	row = ABSENT;
byte	writer;

/* History */
bool	holding;				/* a segment has the record */
bool	admitting;				/* a filter that claims probe admits the key */

/*
 * Sets of sessions, in place of version numbers.  That keeps the state finite
 * for any number of calls and steps.
 */
byte	row_changed = ALL;		/* since the session found the row */
byte	state_changed;			/* idem_ring, since it cached the directory */
byte	filter_deleted = ALL;	/* likewise, a filter */
byte	invalidated;
byte	cached_denial;			/* has a filter with the current id that denies the key */

/* What should be true.  The protocol does not read these. */
bool	on_record;
bool	forgotten;
byte	was_on_record = ALL;	/* sets of sessions: during the current call */
byte	was_absent = ALL;

#define stored (row == COMPLETED || (row == ABSENT && holding != 0))

#define check(property, condition) property = (condition); assert(property); property = false
bool	once, kept, stays_forgotten, backed, noticed;

inline committed()
{
	check(kept, !on_record || stored);
	check(stays_forgotten, on_record || !stored);
	was_on_record = (on_record -> ALL : was_on_record);
	was_absent = (on_record -> was_absent : ALL)
}

#define directory_is_current (!has_me(state_changed) && !has_me(invalidated))

#if defined(NO_STEP_3)
#define may_confirm true
#elif defined(INVALIDATION_FOR_STEP_3)
#define may_confirm (!has_me(invalidated))
#else
#define may_confirm directory_is_current
#endif

#ifdef MISSING_FILTER_EXCLUDES
#define MISSING_FILTER_ADMITS false
#else
#define MISSING_FILTER_ADMITS true
#endif

/* Brings the cached directory up to date, and then probes its filters. */
inline history_may_have()
{
	atomic {
		reloaded = reloaded || (call == FORGET && !directory_is_current);
		admitted = admitting && !has_me(cached_denial);
		cached_denial = cached_denial | !admitted << _pid;
		leave(state_changed);
		leave(filter_deleted);
		leave(invalidated)
	}
	atomic {
		if
		:: has_me(filter_deleted) -> admitted = MISSING_FILTER_ADMITS
		:: true
		fi;
		ignore(filter_deleted)
	}
}

inline table_probe()
{
	atomic {
		found = (row == ABSENT && writer != 0 -> PENDING : row);
		if
		:: row != ABSENT -> leave(row_changed)
		:: else
		fi
	}
}

/* The filters, and if they admit the key, history; after an uncommitted row, the table too. */
inline find_elsewhere()
{
	do
	::	history_may_have();
		if
		:: !admitted -> break
		:: else
		fi;
		atomic {
			admitted = false;
			if
			:: !directory_is_current
			:: directory_is_current && found == PENDING && row != ABSENT ->
				found = (row == FORGOTTEN -> PENDING : row);
				leave(row_changed);
				break
			:: directory_is_current && (found != PENDING || row == ABSENT) ->
				found = (holding != 0 -> PACKED : found);
				break
			fi
		}
	od
}

#define no_row (found == ABSENT || found == PENDING)

inline record_probe()
{
#ifdef HISTORY_BEFORE_TABLE
	found = ABSENT;
	find_elsewhere();
	if
	:: no_row -> table_probe()
	:: else
	fi
#else
	table_probe();
	if
	:: no_row -> find_elsewhere()
	:: else
	fi
#endif
}

/* Steps 2 and 3 of a claim.  Afterwards, writer == I if the row is in. */
inline record_insert()
{
	atomic {
		if
		:: row == ABSENT && writer == 0 -> writer = I
		:: else -> goto again
		fi
	}
	atomic {
		if
		:: may_confirm
		:: else -> writer = 0; goto again
		fi
	}
}

/* Replace what was found.  A row's version must still be the latest. */
inline record_update()
{
	if
	:: found == PACKED || found == ABSENT -> record_insert()
	:: else ->
		atomic {
			writer == 0;
			if
			:: !has_me(row_changed) -> writer = I
			:: else -> goto again
			fi
		}
	fi
}

active [SESSIONS] proctype Session()
{
	bool	admitted, reloaded;
	mtype	call, found, new_row;

next:
	atomic {
		if
		:: call = CLAIM; was_on_record = was_on_record & ~(!on_record << _pid)
		:: call = FORGET; was_absent = was_absent & ~(on_record << _pid)
		fi
	}

again:
	atomic {
		call = (call == RENEW -> CLAIM : call);
		reloaded = false;
		found = 0;
		ignore(row_changed);
		new_row = COMPLETED
	}
	record_probe();

	if
	:: call == CLAIM && found == PENDING ->
		writer == 0;
		goto again
	:: call == CLAIM && (found == ABSENT || found == FORGOTTEN)
	:: call == CLAIM && (found == COMPLETED || found == PACKED) ->
		atomic { check(backed, has_me(was_on_record)) }
		if
		:: goto done			/* not due, or the row is in use */
		:: call = RENEW
		fi
	:: call == FORGET && (no_row || found == FORGOTTEN) ->
#ifndef MISS_IS_FINAL
		if
		:: no_row && reloaded -> goto again
		:: else
		fi;
#endif
		atomic { check(noticed, has_me(was_absent)) }
		goto done
	:: call == FORGET && found == PACKED -> new_row = FORGOTTEN
	:: call == FORGET && found == COMPLETED ->
#ifdef DELETE_HIDING_ROW
		new_row = ABSENT
#else
		history_may_have();
		atomic { new_row = (admitted -> FORGOTTEN : ABSENT); admitted = false }
#endif
	fi;
	record_update();

	if
	:: writer = 0				/* rollback */
	:: atomic {
			check(once, call != CLAIM || !on_record);
			check(stays_forgotten, call != RENEW || !forgotten);
			row = new_row;
			row_changed = ALL;
			writer = 0;
			on_record = call != FORGET;
			forgotten = call == FORGET;
			committed()
		}
	fi;

done:
	atomic {
		call = 0;
		found = 0;
		new_row = 0;
		reloaded = false;
		ignore(row_changed);
		ignore(was_on_record);
		ignore(was_absent)
	}
	goto next
}

/* Sessions keep the filters whose ids they know, so an id must never return. */
inline node_start(admits)
{
#ifndef ID_RETURNS
	cached_denial = 0;
#endif
	admitting = admits
}

inline remove_packed()
{
	holding = false;
	filter_deleted = ALL
}

inline take_row()
{
#ifndef NO_SUPERSEDE
	remove_packed();
#endif
	row = ABSENT;
	row_changed = ALL;
	writer = 0
}

inline commit_step()
{
	state_changed = ALL;
	committed()
}

active proctype Maintenance()
{
	do
	::	if
		::	atomic { row != ABSENT && writer == 0 -> writer = MAINTENANCE }
			if
			:: atomic {			/* pack the row */
					row == COMPLETED;
					take_row();
					holding = true;
					node_start(true);
					commit_step()
				}
			:: atomic {			/* drop it, if it is forgotten or has expired */
					take_row();
					on_record = false;
					commit_step()
				}
			:: writer = 0		/* roll back */
			fi
		::	atomic {			/* pack other keys, with a false positive */
				node_start(true);
				commit_step()
			}
		::	atomic {			/* merge: a new filter replaces older ones */
				node_start(holding);
				filter_deleted = ALL;
				commit_step()
			}
		::	atomic {			/* expire the segment */
				remove_packed();
				admitting = false;
				on_record = row == COMPLETED;
				commit_step()
			}
		fi;

		/* Invalidations follow the commit.  Unlike the code, every step sends one. */
		invalidated = ALL
	od
}

"""Kills a consumer at each point of a message's transaction."""
import uuid

from databases import connect
from waiting import expect, wait_until
from work import COMMIT_LOCK

POINTS = ["in the claim", "in the work", "in a commit that fails", "in a commit that succeeds"]


def message_id(order):
    return str(uuid.uuid5(uuid.NAMESPACE_URL, str(order)))


def kill_at(point, consumer, work, order, send):
    """Sends a single copy, so that a loss shows, and waits for its effect after the restart."""
    with connect() as holder:
        def blocked():
            return work.database.row(
                "SELECT pid FROM pg_stat_activity WHERE %s = ANY (pg_blocking_pids(pid))"
                " AND backend_type = 'client backend'", holder.info.backend_pid)

        with holder.transaction(force_rollback=True):
            if point == "in the claim":
                holder.execute("SELECT idem_claim(%s, %s)", [message_id(order), work.consumer])
            elif point == "in the work":
                holder.execute("LOCK reservation IN SHARE MODE")
            else:
                holder.execute("SELECT pg_advisory_xact_lock(%s)", [COMMIT_LOCK])
            send(order)
            wait_until(blocked, f"{consumer.name} is blocked {point}")
            backend = blocked()
            consumer.kill()
            if point == "in a commit that fails":
                work.database.execute("SELECT pg_terminate_backend(%s, 60000)", backend)
    wait_until(lambda: not work.database.row(
        "SELECT 1 FROM pg_stat_activity WHERE pid = %s", *backend), "its session has ended")
    expect(work.done(order), point == "in a commit that succeeds", f"the effect of a kill {point}")
    consumer.start()
    work.await_order(order)

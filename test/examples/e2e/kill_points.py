"""Kills a consumer at each point of a message's transaction."""
import uuid

from lib import connect, wait_until

POINTS = ["in the claim", "in the work", "in a commit that fails", "in a commit that succeeds"]


def message_id(order):
    return str(uuid.uuid5(uuid.NAMESPACE_URL, str(order)))


def kill_at(point, consumer, work, order, send):
    """Sends a single copy, so that a loss shows, and waits for its effect after the restart."""
    with connect() as holder:
        def blocked():
            return work.database.execute(
                "SELECT pid FROM pg_stat_activity WHERE %s = ANY (pg_blocking_pids(pid))"
                " AND backend_type = 'client backend'", [holder.info.backend_pid]).fetchone()

        with holder.transaction(force_rollback=True):
            if point == "in the claim":
                holder.execute("SELECT idem_claim(%s, %s)", [message_id(order), work.consumer])
            elif point == "in the work":
                holder.execute("LOCK reservation IN SHARE MODE")
            else:
                holder.execute("SELECT pg_advisory_xact_lock(24)")  # see Work
            send(order)
            wait_until(blocked, f"{consumer.name} to block {point}", 180)
            backend = blocked()
            consumer.kill()
            if point == "in a commit that fails":
                work.database.execute("SELECT pg_terminate_backend(%s, 60000)", backend)
    wait_until(lambda: not work.database.execute(
        "SELECT 1 FROM pg_stat_activity WHERE pid = %s", backend).fetchone(), "its session to end")
    assert work.done(order) == (point == "in a commit that succeeds"), f"not killed {point}"
    consumer.start()
    wait_until(lambda: work.done(order), f"the redelivery to {consumer.name}", 180)

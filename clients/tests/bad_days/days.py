"""The bad days. Each begins with two subscribed replicas, and ends with Trial.finish().

All consumers go through a day at once, each in a thread. What affects them all is passed to
trial.together().
"""
import signal
import time
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

import broker
import database
import example_days
from scale import DELIVERY_LIMIT, SCALE
from trial import Trial
from waiting import require, wait_until


def endpoint_fails(trial):
    trial.endpoint.answer = lambda: 503
    recovery = time.monotonic() + SCALE.endpoint_outage
    failing = trial.publish("calling", 11, calls=True)

    def is_over():
        trial.require_flow(5)
        calls = trial.endpoint.calls()
        return (time.monotonic() >= recovery
                and all(calls[message_id] >= SCALE.endpoint_tries for message_id in failing))

    wait_until(is_over, f"each failing message has had {SCALE.endpoint_tries} tries")
    require(trial.listed().keys() >= failing, "the failing messages are not listed")
    trial.endpoint.answer = lambda: 200


def under_load(trial, count):
    """Returns the ids of a backlog that keeps every slot busy until end_load()."""
    def answer_slowly():
        time.sleep(1)
        return 200

    trial.together()
    trial.endpoint.answer = answer_slowly
    backlog = trial.publish("load", count, calls=True)
    wait_until(lambda: trial.processed(backlog), "the first message is processed")
    return backlog


def end_load(trial, backlog):
    require(trial.processed(backlog) < len(backlog), "the load ended too early to test anything")
    trial.endpoint.answer = lambda: 200


def database_is_away(trial):
    backlog = under_load(trial, 300)
    trial.together(database.crash)
    trial.publish("meanwhile", 50)
    # A deployment does not wait for the database.
    trial.replicas[0].stop()
    trial.replicas[0].start()
    time.sleep(SCALE.database_outage)
    trial.together(database.start)
    end_load(trial, backlog)
    trial.require_flow()


def database_switches_over(switchover, trial):
    trial.together(switchover.add_standby)
    backlog = under_load(trial, 300)
    trial.together(switchover.promote)
    # As after a change in DNS, only new connections reach the new primary.
    trial.network.address = database.socket_path()
    trial.operator.close()
    end_load(trial, backlog)
    trial.await_processed(backlog, "the messages")
    trial.require_flow()
    trial.together(switchover.stop_old_primary)


def failover_loses_a_commit(failover: database.Failover, trial: Trial) -> None:
    """The statement that stores a failed message succeeds, but its commit does not survive."""
    trial.together(failover.add_standby)
    trial.together(failover.stop_standby)
    try:
        with failover.awaiting_commit():
            trial.publish("failing", 1, calls=True, then="fail")
            wait_until(trial.endpoint.calls, "the handler has run")
    finally:  # or no later day could commit
        trial.together(failover.promote)
    trial.network.address = database.socket_path()
    trial.require_flow()


def connections_fall_silent(trial):
    backlog = under_load(trial, 150)
    silent = trial.network.silence_sessions()
    require(silent, "the consumer does not connect to PGPORT")
    end_load(trial, backlog)
    trial.await_processed(backlog, "the messages")
    trial.require_flow()
    trial.note = f"{len(silent)} connections"


def one_tenant_fails(trial):
    # These fill one replica's prefetch. Their error looks transient, so it is tempting to give
    # them back to the broker.
    trial.endpoint.answer = lambda: 503
    failing = trial.publish("tenant", 25, calls=True, then="fail")
    trial.publish("bug", 1, then="fail")
    trial.require_flow(200)
    trial.replicas[0].stop()
    wait_until(lambda: all(trial.endpoint.calls()[message_id] > 1 for message_id in failing),
               "each failing message has been retried")
    trial.require_flow()
    trial.replicas[0].start()


def message_kills_process(trial):
    trial.allowed_deaths = 10  # six, and more if a slow machine cuts a try short
    trial.publish("healthy", 10)
    [killer] = trial.publish("killer", 1, then="crash")
    trial.publish("healthy", 100)
    wait_until(trial.deaths, "a replica has died")

    def is_parked():
        trial.publish("healthy", 1)
        return trial.listed().get(killer) == "parked"

    # Not all of them: one that dies with the process has to wait for its lease.
    later = trial.publish("healthy", 100)
    wait_until(lambda: trial.processed(later) >= 50, "healthy messages flow", SCALE.flow_timeout)
    wait_until(is_parked, "the message is parked")
    trial.note = f"{len(trial.deaths())} deaths"


def handler_hangs(trial):
    [hanging] = trial.publish("hanging", 1, calls=True, then="hang")
    wait_until(lambda: trial.endpoint.calls()[hanging], "the handler hangs")
    trial.require_flow()
    wait_until(lambda: trial.endpoint.calls()[hanging] > 1, "its retry hangs too")
    trial.require_flow()


def letters_are_replayed(trial):
    letters = trial.compose("letter", SCALE.letters)
    database.run_as_application(
        """SELECT inbox.idem_fail(id, %s, 'a bug', body, retry => false)
           FROM unnest(%s::text[], %s::bytea[]) AS letter (id, body)""",
        trial.name, list(letters), list(letters.values()))
    trial.together()

    live_ids = trial.publish("live", 200)
    trial.operator.value("SELECT inbox.idem_replay(%s)", trial.name)

    def has_processed(count):
        # Deliveries never let up, unless so many have passed that the day has already failed.
        if trial.queues.ready() < 100 and len(live_ids) < 20 * len(letters):
            live_ids.update(trial.publish("live", 200))
        return trial.processed(letters) >= count

    # In steps, so that the timeout limits a standstill and not a slow machine.
    for tenth in range(1, 11):
        wait_until(partial(has_processed, len(letters) * tenth // 10), "letters are processed")

    [(seconds, live)] = trial.operator.rows(
        """SELECT extract(epoch FROM last - first),
                  (SELECT count(*) FROM effect
                   WHERE consumer = %s AND message_id LIKE 'live-%%'
                     AND done_at BETWEEN first AND last)
           FROM (SELECT min(done_at), max(done_at) FROM effect
                 WHERE consumer = %s AND message_id LIKE 'letter-%%') AS drain (first, last)""",
        trial.name, trial.name)
    trial.note = f"{len(letters)} letters and {live} live messages in {seconds:.1f} s"
    # They should share the slots equally. Only starvation fails, since this is no benchmark.
    require(live >= len(letters) / 10, "the letters starved the live messages")
    require(live <= len(letters) * 10, "the live messages starved the letters")


def broker_restarts(trial):
    backlog = under_load(trial, 300)
    trial.together(broker.stop)
    end_load(trial, backlog)
    trial.together(broker.start)
    trial.require_flow()


def replicas_are_terminated(trial):
    # A backlog for each, since a restart on a busy machine could outlast any single one.
    for replica in trial.replicas:
        backlog = under_load(trial, 150)
        replica.stop()
        end_load(trial, backlog)
        replica.start()
        trial.await_subscribers()
        trial.await_processed(backlog, "the messages")
    require(max(trial.endpoint.calls().values()) == 1, "a running handler was not let finish")


def process_freezes(trial):
    frozen, other = trial.replicas

    def freeze_caller():
        trial.endpoint.answer = lambda: 200
        frozen.send_signal(signal.SIGSTOP)
        return 200

    other.stop()  # so that it is known which one gets the message
    trial.endpoint.answer = freeze_caller
    held = trial.publish("held", 1, calls=True)
    wait_until(trial.endpoint.calls, "a handler holds the message")
    other.start()
    # The frozen replica is sent some of them, until the broker misses its heartbeats.
    healthy = trial.publish("healthy", 100)
    wait_until(lambda: trial.processed(healthy) >= 50, "healthy messages flow", SCALE.flow_timeout)
    trial.await_processed(held | healthy, "the frozen replica's messages")

    # Its handler now has its answer and tries to commit. After that, it must work as before.
    frozen.send_signal(signal.SIGCONT)
    other.stop()
    trial.require_flow()
    other.start()


@dataclass(frozen=True)
class Day:
    story: Callable
    delivery_limit: int | None = DELIVERY_LIMIT  # None for a classic queue
    is_scaled: bool = True  # whether the quick scale shortens the consumer's times
    has_network: bool = False  # whether the consumer connects through trial.network
    is_ordered: bool = False  # whether the queue has a single active consumer
    is_for_examples: bool = False


DAYS = {
    "endpoint": Day(endpoint_fails),
    "database": Day(database_is_away, SCALE.database_delivery_limit),
    # A short time limit would replace the old connections by itself.
    "switchover": Day(partial(database_switches_over, database.Switchover()),
                      is_scaled=False, has_network=True),
    "failover": Day(partial(failover_loses_a_commit, database.Failover()),
                    is_scaled=False, has_network=True),
    "silence": Day(connections_fall_silent, has_network=True),
    # Without backoff, the oldest letters would always be due, and come before all others.
    "tenant": Day(one_tenant_fails, is_scaled=False),
    "tenant-classic": Day(one_tenant_fails, delivery_limit=None, is_scaled=False),
    "crash": Day(message_kills_process),
    "hang": Day(handler_hangs),
    "replay": Day(letters_are_replayed, is_scaled=False),
    "broker": Day(broker_restarts),
    "sigterm": Day(replicas_are_terminated, is_scaled=False),
    "freeze": Day(process_freezes),
    "order": Day(example_days.keys_keep_order, delivery_limit=None, is_ordered=True,
                 is_for_examples=True),
    "neighbors": Day(example_days.stored_message_kills_process, is_scaled=False,
                     is_for_examples=True),
    "slow-retries": Day(example_days.retries_fail_slowly, is_for_examples=True),
    "mistakes": Day(example_days.handlers_make_mistakes, is_scaled=False, is_for_examples=True),
    "unstorable": Day(example_days.messages_cannot_be_stored, delivery_limit=None, is_scaled=False,
                      is_ordered=True, is_for_examples=True),
    "headers": Day(example_days.headers_are_odd, delivery_limit=None, is_scaled=False,
                   is_for_examples=True),
}

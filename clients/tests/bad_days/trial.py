"""One consumer on one day: its replicas, its messages, and what must hold at the end.

To test your own consumer, give it the handler below, and start with a short day:

    make check-bad-days COMMAND="perl /tmp/consumer.pl" RELAY=yes EDITION=portable TESTS=crash

The suite starts two replicas as "COMMAND QUEUE", and restarts one that dies. They run in another
directory, and as the user postgres if you are root, so use absolute paths that anyone can read.
A failure shows the end of their output. Their environment has little more than these variables:

    AMQP_URL      the broker, on some days with "?heartbeat=SECONDS"
    PGHOST, PGPORT, PGUSER, PGDATABASE
                  the database, without a password
    INBOX_SCHEMA  always inbox; that schema is not on the search path
    TIME_LIMIT    the time limit and the grace period in seconds, on the days that shorten them

The queue exists, so do not declare it. Its name is also the consumer's, which is registered.
Subscribe with a prefetch of about 20. A message's id is its property message_id, and its key is the
header idem-ordering-key. Keep running while the broker or the database is away. On SIGTERM, let
the running handlers finish, acknowledge their messages, and exit with status 0.

The handler runs "INSERT INTO effect VALUES (QUEUE, ID)", and sends the id to the queue QUEUE.out.
With RELAY=yes, it does that with "SELECT inbox.idem_send_text('QUEUE.out', ID)". Then it obeys the
JSON body, in this order:

    "call": URL        gets the URL, and fails unless the status is 200
    "then": "fail"     raises an error
    "then": "crash"    kills its process with SIGKILL
    "then": "hang"     never returns, and ignores a request to cancel

With ALL_DAYS=yes, "then" can also be one of the MISTAKES in example_days.py. If your library
cannot decode a header, log "cannot decode a message's headers" and exit with a status other than 0.
consumers/consumer.rb is such a handler in 30 lines.
"""
import itertools
import json
import os
import sys
from collections import Counter
from datetime import timedelta
from pathlib import Path

import broker
import database
from endpoint import Endpoint
from network import Network
from processes import Replica
from scale import SCALE
from waiting import TIMEOUT, require, wait_until

REPLICAS = 2


def skip_sweeper_delay():
    """Unlike idem_age(), this does not wait for a consumer that is still retrying."""
    if SCALE.skips_sweeper_delay:
        database.administer(
            """UPDATE inbox.idem_outbox
               SET stored_at = stored_at - interval '1 min', due_at = due_at - interval '1 min'
               WHERE id IN (SELECT id FROM inbox.idem_outbox FOR UPDATE SKIP LOCKED)""")


def some(ids):
    return f"{len(ids)}, such as {min(ids)}" if ids else "0"


class Trial:
    def __init__(self, name, command, day, group, needs_relay):
        self.name, self.together = name, group.together
        self.note = ""  # a figure for the report
        self.allowed_deaths = 0
        self.operator = database.Operator()
        self.queues = broker.Queues(name, day.delivery_limit, day.is_ordered)
        self.endpoint = Endpoint()
        self.network = None
        self._bodies = {}  # of all messages so far, by id
        self._numbers = itertools.count()
        self._hopeless = set()  # the ids that no try can process

        self.operator.value("SELECT inbox.idem_register(%s, owner => 'consumers')", name)
        environment = dict(os.environ, PGUSER="app", INBOX_SCHEMA="inbox")
        if day.has_network:
            self.network = Network(database.socket_path())
            environment["PGPORT"] = str(self.network.port)
        if day.is_scaled and SCALE.time_limit:
            delay = timedelta(seconds=SCALE.retry_delay)
            self.operator.value("SELECT inbox.idem_set_schedule(%s, %s, %s)", name, delay, delay)
            environment["TIME_LIMIT"] = str(SCALE.time_limit)
            environment["AMQP_URL"] += f"?heartbeat={SCALE.heartbeat}"
        logs = Path(os.environ["IDEM_SANDBOX"])
        self.replicas = [Replica([*command, name], environment, logs / f"{name}.{number}.log",
                                 SCALE.flow_timeout) for number in range(REPLICAS)]
        self._relays = []
        if needs_relay:
            # Without -P, Python would import the working directory's idem_inbox.so.
            relay = [sys.executable, "-P", "-m", "idem_inbox", "relay", name, "--all-destinations"]
            self._relays.append(Replica(relay, environment, logs / f"{name}.relay.log"))

    def compose(self, kind, count, *, calls=False, then=None):
        """Returns new bodies by id, which the consumer must account for at the end."""
        bodies = {}
        for number in itertools.islice(self._numbers, count):
            message_id = f"{kind}-{number}"
            fields = {"call": self.endpoint.url(message_id)} if calls else {}
            if then:
                fields["then"] = then
                self._hopeless.add(message_id)
            bodies[message_id] = json.dumps(fields).encode()
        self._bodies |= bodies
        return bodies

    def publish(self, kind, count, headers=None, **behavior):
        bodies = self.compose(kind, count, **behavior)
        self.queues.publish(bodies, headers)
        return set(bodies)

    def withdraw(self, message_id):
        """The consumer no longer has to account for this message."""
        del self._bodies[message_id]
        self._hopeless.discard(message_id)

    def processed(self, ids):
        """How many of them are."""
        return self.operator.value(
            """SELECT count(DISTINCT message_id) FROM effect
               WHERE consumer = %s AND message_id IN (SELECT string_to_table(%s, ' '))""",
            self.name, " ".join(ids))

    def listed(self):
        """Returns the state of each message that an operator is shown, by id."""
        return dict(self.operator.rows(
            "SELECT message_id::text, state FROM inbox.idem_attention WHERE consumer = %s",
            self.name))

    def deaths(self):
        return [status for replica in self.replicas for status in replica.deaths]

    def await_subscribers(self, count=REPLICAS):
        wait_until(lambda: self.queues.subscribers() == count, f"{count} replicas are subscribed")

    def await_processed(self, ids, what, timeout=TIMEOUT):
        wait_until(lambda: self.processed(ids) == len(ids), f"{what} are processed", timeout)

    def require_flow(self, count=50):
        """Healthy messages must get through now."""
        self.await_processed(self.publish("healthy", count), "healthy messages", SCALE.flow_timeout)

    def finish(self):
        """Lets the consumer come to rest by itself, stops it, and accounts for every message."""
        processable = self._bodies.keys() - self._hopeless
        self.await_processed(processable, "all good messages")
        wait_until(lambda: self.listed().keys() >= self._hopeless, "the bad messages are listed")
        self.await_subscribers()
        wait_until(lambda: self.queues.ready() == 0, "the queue is empty")
        self.together(broker.await_acknowledgments)
        self.together(skip_sweeper_delay)
        wait_until(self._has_no_work_stored, "nothing is left to publish or to run")

        self._check_database(processable)
        self._check_sent(processable)
        require(len(self.deaths()) <= self.allowed_deaths, "replicas died too often")
        for replica in self.replicas:
            replica.stop()
        self.await_subscribers(0)
        require(self.queues.ready() == 0, "messages were never acknowledged")
        require(self.queues.dropped() == 0, "the broker has dropped messages")

    def describe(self):
        """Returns lines that explain a failure."""
        effects, listed = self._effects(), self.listed()
        lines = [
            f"{len(self._bodies)} messages: {len(effects)} processed, {len(listed)} listed, "
            f"{self.queues.ready()} ready in the queue, {self.queues.dropped()} dropped",
            f"neither processed nor listed: {some(self._bodies.keys() - effects - listed.keys())}",
            f"deaths by status: {dict(Counter(self.deaths()))}",
        ]
        for replica in self.replicas + self._relays:
            lines += [f"{replica.log.name} ends:",
                      *replica.log.read_text(errors="replace").splitlines()[-15:]]
        return lines

    def close(self):
        for replica in self.replicas + self._relays:
            replica.kill()
        if self.network:
            self.network.close()
        self.endpoint.close()
        self.operator.close()
        self.queues.delete()

    def _effects(self):
        return dict(self.operator.rows(
            "SELECT message_id, count(*) FROM effect WHERE consumer = %s GROUP BY 1", self.name))

    def _has_no_work_stored(self):
        return not self.operator.rows(
            "SELECT 1 FROM inbox.idem_backlog WHERE consumer = %s AND received + unsent > 0",
            self.name)

    def _check_database(self, processable):
        effects = self._effects()
        repeated = [message_id for message_id, count in effects.items() if count > 1]
        require(not repeated, f"messages processed more than once: {some(repeated)}")
        committed = effects.keys() - processable
        require(not committed, f"failed tries that took effect: {some(committed)}")
        extra = self.listed().keys() - self._hopeless
        require(not extra, f"processed messages that are still listed: {some(extra)}")
        stored = dict(self.operator.rows(
            """SELECT message_id::text, body FROM inbox.idem_dead_letters
               WHERE consumer = %s AND settled_at IS NULL""", self.name))
        require(stored == {message_id: self._bodies[message_id] for message_id in self._hopeless},
                "the letters do not have the bodies that were published")

    def _check_sent(self, processable):
        # Copies are allowed, but only under one id, which lets the receiver's inbox drop them.
        causes = Counter(cause for _, cause in set(self.queues.take_sent()))
        lost = processable - causes.keys()
        require(not lost, f"outgoing messages that never arrived: {some(lost)}")
        extra = causes - Counter(processable)
        require(not extra, f"outgoing messages of tries that did not commit: {some(extra)}")

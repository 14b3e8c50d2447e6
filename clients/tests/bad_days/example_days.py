"""Days for consumers without a package. For the packages, the contract suite covers the same."""
import random
import signal
import time

import database
import odd_headers
from scale import SCALE
from trial import Trial
from waiting import require, wait_until

KEY = "idem-ordering-key"

# Values of "then", and the state in which each must leave its message.
MISTAKES = {
    "fail": "retrying",  # in Java, a checked exception
    "swallow": "retrying",  # ignores a SQL error
    "panic": "retrying",  # in Java, an Error
    "mute": "retrying",  # an error without text
    "garble": "retrying",  # an error with a zero byte and invalid Unicode
    "echo": "retrying",  # an error whose text is the header "note"
    "rollback": "parked",  # ends the transaction and returns
    "invalid": "parked",  # declares the message invalid
}

# The cases of odd_headers.py that Debian's libraries cannot decode; see docs/reference/limits.md.
UNDECODABLE = {
    "ruby": set(),
    "php": {"uint64", "empty-name", "long-name", "longest-name"},
    "java": {"uint8", "uint16", "uint32", "uint64", "depth-20000"},
    "go": {"uint16", "uint32", "uint64"},
}


def keys_keep_order(trial):
    lines = {key: [] for key in ("a", "b", "c", "too long " * 200)}

    def publish(key, count, calls):
        bodies = trial.compose("keyed", count, calls=calls)
        trial.queues.publish(bodies, {KEY: key})
        lines[key] += bodies
        return list(bodies)

    def answer_unreliably():
        time.sleep(random.uniform(0, 0.05))
        return random.choice([200, 200, 200, 503])

    trial.endpoint.answer = lambda: 503
    [first] = publish("a", 1, calls=True)
    behind = publish("a", 30, calls=False)  # more than the prefetch
    trial.await_processed(publish("b", 10, calls=False), "another key's messages")
    wait_until(lambda: trial.endpoint.calls()[first] > 1, "the first message is retried")
    require(not trial.processed(behind), "messages overtook one that failed")

    trial.endpoint.answer = answer_unreliably
    trial.allowed_deaths = len(trial.replicas)
    for replica in trial.replicas:
        ids = [message_id for key in [*lines] * 3 for message_id in publish(key, 4, calls=True)]
        wait_until(lambda ids=ids: trial.processed(ids), "the first of them is processed")
        replica.send_signal(signal.SIGKILL)
        trial.await_processed(ids, "the messages")

    done = [message_id for [message_id] in trial.operator.rows(
        "SELECT message_id FROM effect WHERE consumer = %s ORDER BY done_at", trial.name)]
    for key, line in lines.items():
        require([each for each in done if each in line] == line, f"{key:.10} is out of order")


def stored_message_kills_process(trial):
    """Each crash catches all that is running, and after the restart all of it is due at once."""
    replica, other = trial.replicas
    letters = trial.compose("killer", 1, calls=True, then="crash")
    [killer] = letters
    letters |= trial.compose("neighbor", 2, calls=True)

    def answer_unless_killer_runs():
        pid = replica.pid
        time.sleep(1.5)  # longer than a retry loop's pause, so that the others can begin
        if replica.pid == pid and trial.endpoint.calls()[killer] > len(replica.deaths):
            replica.send_signal(signal.SIGKILL)  # on its behalf, before a neighbor can commit
        return 200

    trial.endpoint.answer = answer_unless_killer_runs
    trial.allowed_deaths = 5
    other.stop()
    database.run_as_application(
        """SELECT inbox.idem_receive(id, %s, body)
           FROM unnest(%s::text[], %s::bytea[]) AS letter (id, body)""",
        trial.name, list(letters), list(letters.values()))
    for count in range(1, trial.allowed_deaths + 1):
        wait_until(lambda count=count: len(replica.deaths) >= count, f"crash {count} has happened")
        database.administer(
            f"""UPDATE inbox.idem_letter letter
                SET leased_until = now(), due_at = CASE WHEN due_at IS NOT NULL THEN now() END
                FROM inbox.idem_consumer consumer
                WHERE consumer.consumer_id = letter.consumer_id AND name = '{trial.name}'
                  AND leased_until > now()""")
    wait_until(lambda: trial.listed().get(killer) == "parked", "the killer is parked")
    wait_until(lambda: "retrying" not in trial.listed().values(), "nothing is left to retry")
    require(trial.listed().keys() == {killer}, "its neighbors were parked with it")
    other.start()


def retries_fail_slowly(trial: Trial) -> None:
    """A slow failure is always due, so a loop that only alternates gets one delivery for each."""
    def fail_slowly() -> int:
        time.sleep(1.5)
        return 503

    trial.endpoint.answer = fail_slowly
    slow = trial.publish("slow", 4, calls=True)
    wait_until(lambda: trial.listed().keys() >= slow, "the slow messages are stored")
    before = trial.endpoint.calls().total()
    healthy = trial.publish("healthy", 250)
    # Not all of them: on a busy machine, some exceed the time limit and join the stored ones.
    wait_until(lambda: trial.processed(healthy) >= 200, "healthy messages flow", SCALE.flow_timeout)
    trial.note = f"200 deliveries during {trial.endpoint.calls().total() - before} slow tries"
    trial.endpoint.answer = lambda: 200


def _failures(trial):
    """Returns the count and the last error of each open letter, by id."""
    return {row[0]: row[1:] for row in trial.operator.rows(
        """SELECT message_id::text, failures, error FROM inbox.idem_dead_letters
           WHERE consumer = %s AND settled_at IS NULL""", trial.name)}


def _replay(trial, states):
    """Waits until each letter has been tried again, and is back in its state."""
    trial.operator.value("SELECT inbox.idem_replay(%s)", trial.name)
    wait_until(lambda: all(_failures(trial)[each][0] > 1 for each in states), "all are retried")
    wait_until(lambda: not database.administer(
        f"""SELECT FROM inbox.idem_letter JOIN inbox.idem_consumer USING (consumer_id)
            WHERE name = '{trial.name}' AND leased_until IS NOT NULL"""), "the tries are reported")
    require(trial.listed() == states, f"after a replay, the states are {trial.listed()}")


def handlers_make_mistakes(trial):
    note = 'a "quoted", {odd} note for Zoë'
    headers = {"note": note, "binary": b"\0\xff", "nothing": None}
    ids = {then: trial.publish(then, 1, headers, then=then).pop() for then in MISTAKES}
    states = {ids[then]: state for then, state in MISTAKES.items()}
    wait_until(lambda: len(trial.listed()) == len(ids), "all are listed")
    require(trial.listed() == states, f"the states are {trial.listed()}")
    _replay(trial, states)
    _, error = _failures(trial)[ids["echo"]]
    require(note in error, f"the retry got the header {error}")
    trial.require_flow()


def messages_cannot_be_stored(trial):
    trial.queues.publish({None: b"{}", "zero\0byte": b"{}", "substitute:mine": b"{}"})
    trial.queues.publish({"large": b'{"then": "fail"}' + b" " * 2 ** 24}, {KEY: "a"})
    behind = trial.publish("behind", 1, {KEY: "a"})
    wait_until(lambda: len(trial.listed()) == 4, "all are listed")
    _replay(trial, dict.fromkeys(trial.listed(), "parked"))
    require(not trial.processed(behind), "a message overtook the large one")
    trial.operator.rows("""SELECT inbox.idem_settle(message_id, consumer, entry, 'dismiss')
                           FROM inbox.idem_attention WHERE consumer = %s""", trial.name)


def _deliver_encoded(trial, replica, case, headers, then=None):
    """Returns the message's id once it is processed or stored, or None if the consumer exits."""
    [(message_id, body)] = trial.compose(case, 1, then=then).items()
    deaths, logged = len(replica.deaths), replica.log.stat().st_size
    trial.queues.publish_encoded(message_id, body, headers)
    wait_until(lambda: trial.processed([message_id]) or message_id in trial.listed()
               or replica.deaths[deaths:], f"{case} is processed or stored, or causes an exit")
    if not replica.deaths[deaths:]:
        return message_id

    replica.kill()
    require(replica.deaths[deaths] > 0, f"{case} ended it with status {replica.deaths[deaths]}")
    require(b"cannot decode a message's headers" in replica.log.read_bytes()[logged:],
            f"the exit for {case} does not name its cause")
    wait_until(trial.queues.purge, f"{case} is back in the queue")
    trial.withdraw(message_id)
    trial.allowed_deaths = len(replica.deaths)
    replica.start()
    return None


def _dismiss(trial, message_id):
    trial.operator.value("SELECT inbox.idem_settle(%s::text, %s, 'letter', 'dismiss')",
                         message_id, trial.name)
    trial.withdraw(message_id)


def headers_are_odd(trial):
    replica, other = trial.replicas
    other.stop()
    trial.await_subscribers(1)
    language = trial.name.split("-")[1].replace("spring", "java")
    cases, undecoded = odd_headers.tables(), set()
    if language == "go":
        del cases["depth-20000"]  # its library's time grows with the square of the depth
    for case, headers in cases.items():
        message_id = _deliver_encoded(trial, replica, case, headers)
        if message_id is None:
            undecoded.add(case)
            continue
        if not trial.processed([message_id]):
            require(case.startswith("depth"), f"{case} has failed: {_failures(trial)}")
            _dismiss(trial, message_id)
            continue
        # A failing handler shows that the headers can be stored, and what it has seen of them.
        _, text = odd_headers.VALUES.get(case, (None, None))
        failed = _deliver_encoded(trial, replica, case, headers, then="echo" if text else "fail")
        _, error = _failures(trial)[failed]
        require(not text or error.endswith(f": {text}"), f"the handler saw {case} as {error}")
        _dismiss(trial, failed)
    trial.note = f"exits for {sorted(undecoded)}"
    require(undecoded <= UNDECODABLE.get(language, undecoded), f"it {trial.note}")
    other.start()
    trial.require_flow()

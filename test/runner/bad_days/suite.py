"""suite.py NAME=COMMAND...: takes these consumers through each day, and reports in TAP's format."""
import os
import shlex
import signal
import sys
import time
import traceback
from concurrent.futures import ThreadPoolExecutor

import broker
import database
from days import DAYS
from replica import Replica
from scale import SCALE
from trial import Trial
from waiting import Failure, Group

EXAMPLES = ("java", "spring", "go", "go-pq")
RELAYED = (*EXAMPLES, "command") if os.environ.get("RELAY") == "yes" else EXAMPLES


def live_through(day, trial, group):
    """Returns why the consumer failed, or None."""
    try:
        trial.await_subscribers()
        day.story(trial)
        trial.finish()
        return None
    except Failure as failure:
        return str(failure)
    except Exception:
        return traceback.format_exc()
    finally:
        for replica in trial.replicas:
            replica.kill()
        group.leave()


def abort(number, _frame):
    """A replica that is frozen or faulty would outlive the SIGTERM that ends the sandbox."""
    try:
        Replica.kill_all()
        print("Bail out!", f"Not finished after {SCALE.suite_timeout} s."
              if number == signal.SIGALRM else "Terminated.")
    finally:
        os._exit(1)  # the consumers' threads may be blocked for good


def start_servers():
    database.start()
    broker.start()


def run_day(name, commands):
    """Yields a title and the lines that explain its failure, if any, for each consumer."""
    day = DAYS[name]
    if day.is_for_examples:
        commands = {consumer: commands[consumer] for consumer in EXAMPLES if consumer in commands}
    if not commands:
        return
    group = Group(len(commands))
    trials = [Trial(f"{name}-{consumer}", shlex.split(command), day, group,
                    needs_relay=consumer in RELAYED)
              for consumer, command in commands.items()]
    with ThreadPoolExecutor(len(trials)) as threads:
        failures = list(threads.map(lambda trial: live_through(day, trial, group), trials))
    start_servers()  # in case all have failed during an outage
    for consumer, trial, failure in zip(commands, trials, failures, strict=True):
        title = f"{name}, {consumer}" + (f" ({trial.note})" if trial.note else "")
        yield title, [*failure.splitlines(), *trial.describe()] if failure else []
        trial.close()
    database.administer("TRUNCATE effect")


def main():
    commands = dict(argument.split("=", 1) for argument in sys.argv[1:])
    names = os.environ.get("TESTS", "").split() or list(DAYS)
    if not set(names) <= DAYS.keys():
        sys.exit(f"TESTS must be some of: {' '.join(DAYS)}")
    if not commands:
        sys.exit("there is no consumer to test")
    for ending in (signal.SIGALRM, signal.SIGTERM):
        signal.signal(ending, abort)
    signal.alarm(SCALE.suite_timeout)
    start_servers()
    print(f"# RabbitMQ {broker.version()}")
    number = 0
    for name in dict.fromkeys(names):
        started = time.monotonic()
        for title, explanation in run_day(name, commands):
            number += 1
            print("not ok" if explanation else "ok", number, "-", title)
            for line in explanation:
                print("#  ", line[:300])
        print(f"# {name}: {time.monotonic() - started:.0f} s")


main()

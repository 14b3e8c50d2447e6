"""Takes the consumers through each day. They share it, but each has a result of its own."""
import os
import traceback
from concurrent.futures import ThreadPoolExecutor
from functools import cache

import broker
import database
import pytest
from days import DAYS
from suite_plugin import commands
from group import Group
from trial import Trial

CONSUMERS = commands()
EXAMPLES = ("java", "spring", "go", "go-pq", "ruby", "php")
RELAYED = (*EXAMPLES, "command") if os.environ.get("RELAY") == "yes" else EXAMPLES
ON_ALL_DAYS = (*EXAMPLES, "command") if os.environ.get("ALL_DAYS") == "yes" else EXAMPLES


def consumers_of(name):
    return [each for each in CONSUMERS if each in ON_ALL_DAYS or not DAYS[name].is_for_examples]


def live_through(day, trial, group):
    """Returns why the consumer failed, or None."""
    try:
        trial.await_subscribers()
        day.story(trial)
        trial.finish()
        return None
    except Exception:
        return traceback.format_exc()
    finally:
        for replica in trial.replicas:
            replica.kill()
        group.leave()


def start_servers():
    database.start()
    broker.start()


@cache
def run_day(name):
    """Returns each consumer's note, and the explanation of its failure, if any."""
    day, consumers, results = DAYS[name], consumers_of(name), {}
    start_servers()
    group = Group(len(consumers))
    trials = [Trial(f"{name}-{consumer}", CONSUMERS[consumer], day, group,
                    needs_relay=consumer in RELAYED) for consumer in consumers]
    with ThreadPoolExecutor(len(trials)) as threads:
        failures = list(threads.map(lambda trial: live_through(day, trial, group), trials))
    start_servers()  # in case all have failed during an outage
    for consumer, trial, failure in zip(consumers, trials, failures, strict=True):
        results[consumer] = trial.note, failure and "\n".join([failure, *trial.describe()])
        trial.close()
    database.administer("TRUNCATE effect")
    return results


@pytest.mark.parametrize(("day", "consumer"),
                         [(name, each) for name in DAYS for each in consumers_of(name)])
def test_surviving(day, consumer, record_property):
    note, failure = run_day(day)[consumer]
    if note:
        record_property("note", note)
    if failure:
        pytest.fail(failure, pytrace=False)

"""Which of Python's callables count as one handler, and the manual's find_id for UUIDs."""
import functools
import sys
import uuid
from concurrent.futures import ThreadPoolExecutor

import pytest

from idem_inbox import Message, UsageError
from idem_inbox.psycopg import Runner
from idem_inbox.runner.shared_consumers import Occupancy
from servers import APP


def traced(handler):
    @functools.wraps(handler)
    def wrapper(tx, message):
        return handler(tx, message)

    return wrapper


class Payments:
    def __call__(self, tx, message):
        pass

    def book(self, tx, message):
        pass


class Refunds:
    def __call__(self, tx, message):
        pass

    def book(self, tx, message):
        pass


@pytest.mark.parametrize("handler_of", [
    lambda instance: instance, lambda instance: instance.book,
    lambda instance: functools.partial(instance.book), lambda instance: traced(instance.book)])
def test_handlers_are_compared_by_their_code(world, handler_of):
    def runner_of(instance):
        return Runner(APP, world.consumer, handler_of(instance), polling=False)

    with runner_of(Payments()), runner_of(Payments()):
        rival = runner_of(Refunds())
        with pytest.raises(UsageError, match="its own consumer"):
            rival.handle(Message("a"))
    with rival:
        rival.handle(Message("a"))


def test_a_runner_can_start_while_another_of_its_consumer_stops():
    def start_and_stop(occupancy):
        for _ in range(50_000):
            occupancy.take(("shop", None, "c"))
            occupancy.release()

    interval = sys.getswitchinterval()
    sys.setswitchinterval(1e-6)
    try:
        with ThreadPoolExecutor() as threads:
            list(threads.map(start_and_stop, [Occupancy(Payments()), Occupancy(Payments())]))
    finally:
        sys.setswitchinterval(interval)
    start_and_stop(Occupancy(Refunds()))


def test_an_invalid_pattern_of_topics_is_refused():
    with pytest.raises(ValueError, match="the pattern '.*' is invalid"):
        Runner(APP, "c", Payments()).add_source_topics(["^orders-("])


def test_as_a_uuid_an_id_has_no_letter_case(world):
    seen, text = [], "5D0F2B8F-6C11-4CC2-9D5E-0192F0C17B1E"
    with Runner(APP, world.consumer, lambda _, message: seen.append(message.id),
                find_id=lambda message: uuid.UUID(message.id)) as runner:
        for each in (text, text.lower()):
            runner.handle(Message(each))
    assert seen == [text.lower()]

"""A stream skips what is published while nobody consumes, unless the consumer reads back."""
from collections.abc import Callable

from queues import QUORUM, Queue
from services import Service
from waiting import TIMEOUT, eventually, wait_until

STREAM = {"x-queue-type": "stream"}
Start = Callable[..., Service]


def test_a_stream_is_refused_unless_it_is_reread(language: str, start: Start) -> None:
    def has_ended() -> bool:
        # The broker confirms a subscription before it looks for the stream's end.
        stream.put("before")
        return service.process.poll() is not None

    stream = Queue(STREAM)
    service = start(language, stream.name)
    wait_until(has_ended)
    assert service.process.returncode != 0
    assert "is a stream" in service.log()
    assert "reread" in service.log().lower()
    assert stream.done() == []

    service = start(language, stream.name, reread=3600)
    eventually(stream.done, ["before"])
    service.stop()


def test_rereading_gets_past_a_crash(language: str, start: Start) -> None:
    stream = Queue(STREAM)
    stream.put("poison", {"crash": True})
    assert start(language, stream.name, reread=3600).process.wait(TIMEOUT) != 0
    stream.put("meanwhile")
    start(language, stream.name, reread=3600, slots=1)
    eventually(stream.done, ["meanwhile"])


def test_a_message_that_was_copied_from_a_stream_ends_no_consumer(language: str,
                                                                  start: Start) -> None:
    queues = [Queue(QUORUM), Queue()]
    for queue in queues:
        queue.put("copied", headers={"x-stream-offset": 7})
        queue.put("behind it")
    service = start(language, *[queue.name for queue in queues], slots=1)
    eventually(lambda: [queue.done() for queue in queues], [["copied", "behind it"]] * 2)
    service.stop()

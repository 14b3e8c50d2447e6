"""Runs the scripts that ../windows.py describes."""
from concurrent.futures import Future
from typing import Any
from unittest.mock import MagicMock

from confluent_kafka import KafkaException
from idem_inbox import Message
from idem_inbox.sources.kafka_rewind import RewindGuard
from idem_inbox.sources.kafka_window import Window


def _record(offset: int, epoch: int, time: int) -> Any:
    values = {"topic": "t", "partition": 0, "offset": offset, "leader_epoch": epoch,
              "timestamp": (1, time), "key": None, "value": b"", "headers": None}
    return MagicMock(**{f"{name}.return_value": value for name, value in values.items()})


def run(script: str) -> str:
    def ask(record: Any, _unless_new: bool) -> Future[bool]:
        events.append(f"ask {record.offset()}")
        answer: Future[bool] = Future()
        answer.set_result(record.timestamp()[1] < 5)
        return answer

    def submit(message: Message) -> Future[None]:
        events.append(f"run {message.properties.offset}")
        return settled

    events: list[str] = []
    settled: Future[None] = Future()
    window = Window(100, [], RewindGuard(ask, refuse_old_records=False))
    for verb, *words in map(str.split, script.split(", ")):
        numbers = [int(word) for word in words]
        if verb == "record":
            window.add(_record(*numbers))
        elif verb == "end":
            window.note_end(*numbers)
        elif verb == "start":
            offset, epoch = numbers
            window.start(offset, None if epoch < 0 else epoch, lambda: events.append("seek"))
        else:
            settled.set_result(None)
        window.advance()
        if window.uncommitted:
            events.append(f"commit {window.next_offset} {window.epoch or -1}")
            window.uncommitted = 0
        try:
            window.fill(submit, 100)
        except KafkaException:
            events.append("error")
    return ", ".join(events)

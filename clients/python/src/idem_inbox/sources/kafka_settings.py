"""Checks the application's Kafka settings, and divides them between consumer and producer.

These defaults differ from librdkafka's, also in .NET. The application's settings override them.

auto.offset.reset=earliest: with "error", the consumer ends when an offset is missing or deleted.
topic.metadata.refresh.interval.ms=30000: how soon the consumer notices a new or deleted topic.
max.partition.fetch.bytes=65536, queued.min.messages=1000, fetch.queue.backoff.ms=100: the consumer
    pauses a partition when it has read far enough ahead, and a pause discards what was fetched.
    With larger fetches, a backlog is downloaded many times over. Raise the first setting only if
    large records or a distant cluster make small fetches too slow.
message.timeout.ms: 90% of publish_timeout, up to 5 minutes. With more, retries pile up in the
    client during an outage.
linger.ms=1: a handler waits for the report of what it has sent.
topic.metadata.propagation.max.ms=1000: sending to a missing topic fails after a second.
enable.idempotence=true, unless a setting such as retries=0 rules it out: if the cluster refuses a
    producer id, the publisher warns and continues without one. It has no such fallback if the
    application has set this to true.
logger, in Python: idem_inbox gets librdkafka's lines, unless debug is set. Failed connections are
    reported in one warning a minute.
"""
import logging
import re
import time
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import Any

from confluent_kafka import KafkaError, KafkaException, libversion

from ..messages.log import log

TOPIC_NAME = re.compile(r"[A-Za-z0-9._-]{1,249}")
QUIET_SECONDS = 60

# librdkafka warns of a setting that is meant for the other kind of client. These are prefixes.
CONSUMER_ONLY = ("auto.", "check.crcs", "coordinator.", "enable.auto.", "enable.partition.",
                 "fetch.", "group.", "heartbeat.", "isolation.", "max.partition.", "max.poll.",
                 "on_commit", "partition.", "queued.", "session.")
PRODUCER_ONLY = ("acks", "batch.", "compression.", "delivery.", "enable.gapless.",
                 "enable.idempotence", "linger.", "message.send.", "message.timeout.",
                 "on_delivery", "partitioner", "queue.", "request.", "retries", "sticky.")

OFF = ("false", "0")
# For each setting: the values that are safe, and what the others would do.
Rules = Mapping[str, tuple[tuple[str, ...], str]]
EARLY_COMMIT = (OFF, "could commit the offset of a record that is neither processed nor stored")
WEAK_ACKS = (("all", "-1"), "would confirm messages that a broker's failure can still lose")
CONSUMER_RULES: Rules = {
    "enable.auto.commit": EARLY_COMMIT,
    "enable.auto.offset.store": EARLY_COMMIT,
    "auto.offset.reset": (("earliest", "smallest", "beginning", "error"),
                          "would skip the records of a partition without a valid offset"),
}
PRODUCER_RULES: Rules = {
    "acks": WEAK_ACKS,
    "request.required.acks": WEAK_ACKS,
    "delivery.report.only.error": (OFF, "would leave every message unconfirmed"),
    "transactional.id": ((), "needs Kafka's transactions, which the publisher does not use"),
    "default.topic.config": ((), "hides settings that belong at the top level"),
}


class ClientLog:
    """While no broker answers, a recent client logs a failed connection every 50 ms."""

    _quiet_until = 0.0

    def log(self, level: int, text: str, facility: str, *rest: object) -> None:
        if facility == "FAIL":  # the publisher reports the outage, with its cause
            if time.monotonic() < self._quiet_until:
                level = logging.DEBUG
            elif level >= logging.WARNING:
                level, self._quiet_until = logging.WARNING, time.monotonic() + QUIET_SECONDS
        log.log(level, text, facility, *rest)


def create_client(kind: Any, settings: dict[str, Any], is_stopping: Callable[[], bool]) -> Any:
    """Blocks until oauth_cb has a token. A recent client would give up after ten seconds."""
    while True:
        try:
            return kind(settings)
        except KafkaException as error:
            if error.args[0].code() != KafkaError.SASL_AUTHENTICATION_FAILED or is_stopping():
                raise
        time.sleep(1)


def consumer_settings(settings: Mapping[str, Any]) -> dict[str, Any]:
    chosen = _select(settings, CONSUMER_RULES, without=PRODUCER_ONLY)
    if not chosen.get("group.id"):
        raise ValueError("the settings must have a group.id")
    defaults: dict[str, Any] = {
        "auto.offset.reset": "earliest",
        "topic.metadata.refresh.interval.ms": 30_000,  # a paused partition notices no deletion
        "queued.min.messages": 1000,  # a pause discards what has been fetched, so fetch little
    }
    if "fetch.message.max.bytes" not in chosen:  # its other name
        defaults["max.partition.fetch.bytes"] = 65536
    if libversion()[1] >= 0x02020000:  # otherwise a full queue delays fetching by a second
        defaults["fetch.queue.backoff.ms"] = 100
    return {**defaults, **chosen, "enable.auto.commit": False,
            "enable.auto.offset.store": False, "enable.partition.eof": True}


def producer_settings(settings: Mapping[str, Any], publish_timeout: float) -> dict[str, Any]:
    # A handler, and an ordering key, wait for each report, and would pay the usual 5 ms each time.
    linger = {} if "queue.buffering.max.ms" in settings else {"linger.ms": 1}  # its other name
    # The client should give up before the runner does. Otherwise each of the runner's retries
    # would add a copy to the client's queue.
    return {"message.timeout.ms": max(2, int(min(900 * publish_timeout, 300_000))),
            "topic.metadata.propagation.max.ms": 1000,  # how long a missing topic holds a slot
            **linger, **_select(settings, PRODUCER_RULES, without=CONSUMER_ONLY)}


def topic_list(topics: str | Iterable[str]) -> list[str]:
    names = [topics] if isinstance(topics, str) else list(dict.fromkeys(topics))
    if not names or not all(TOPIC_NAME.fullmatch(name) or name.startswith("^") for name in names):
        raise ValueError("topics must be one or more valid names, or patterns that begin with ^")
    return names


def _select(settings: Mapping[str, Any], rules: Rules, without: tuple[str, ...]) -> dict[str, Any]:
    if not isinstance(settings, Mapping) or not (
            settings.get("bootstrap.servers") or settings.get("metadata.broker.list")):
        raise ValueError("the settings must be a dict that has bootstrap.servers")
    for name, value in settings.items():
        # librdkafka also accepts a topic's settings with this prefix.
        if rule := rules.get(name.removeprefix("topic.")):
            safe, harm = rule
            if str(value).lower() not in safe:
                raise ValueError(f"remove the setting {name}={value}, because it {harm}")
    chosen = {name: value for name, value in settings.items() if not name.startswith(without)}
    if "debug" not in chosen:  # a logger's level would hide those lines
        chosen.setdefault("logger", ClientLog())
    if callable(fetch := chosen.get("oauth_cb")):
        chosen["oauth_cb"] = partial(_fetch_token, fetch)
    return chosen


def _fetch_token(fetch: Callable[[str], object], config: str) -> object:
    try:
        return fetch(config)
    except Exception as error:  # a recent client drops it
        log.warning("oauth_cb failed (%r)", error)
        raise

"""The names of the options that consume() and relay() pass on, for type checkers."""
from typing import Any, TypedDict

# A narrower type would reject programs that pass their options as **dict[str, object].
Option = Any


class RelayOptions(TypedDict, total=False):
    database: Option
    effects: Option
    grace: Option
    maintain: Option
    polling: Option
    publish: Option
    publish_concurrency: Option
    publish_timeout: Option
    schema: Option
    time_limit: Option


class RunnerOptions(RelayOptions, total=False):
    consumer: Option
    find_id: Option
    find_key: Option
    fingerprint: Option
    observe: Option
    slots: Option


class QueueOptions(RunnerOptions, total=False):
    mandatory: Option
    reread: Option


class RabbitConsumerOptions(QueueOptions, total=False):
    exchange: Option


class RabbitRelayOptions(RelayOptions, total=False):
    exchange: Option
    mandatory: Option

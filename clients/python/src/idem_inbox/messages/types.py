"""What goes in and comes out, and its conversion to SQL values."""
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Literal, cast
from uuid import UUID

from .copies import keep_in_copies
from .errors import InvalidMessage, UsageError, raise_if_no_verdict
from .handling import running_handler
from .properties import NO_PROPERTIES, Properties

Body = bytes | bytearray | memoryview | str | None
Id = str | bytes | UUID | int | None
Verdict = Literal["ack", "retry", "dead"]
State = Literal["retrying", "parked"]


@dataclass(init=False)
class Message:
    """Ids with the same text are the same message. Bytes must be UTF-8.

    The headers are kept with a dead letter, for its retry. They are not compared.
    redelivered is the broker's flag, for a runner, which sets try_number for the handler.
    A runner keeps messages with the same key in order. It uses only the key and the properties
    that the constructor was given, which dataclasses.replace() passes on to a copy.
    """

    id: str | bytes | UUID | int | None
    body: Body = None
    # By keyword, so that the fields of a subclass keep their positions.
    headers: Mapping[str, Any] | None = field(default=None, kw_only=True, repr=False)
    # Not fields, which would reorder those of a subclass that has the same names.
    redelivered = False
    try_number = 1
    properties = NO_PROPERTIES
    key = cast(Id, None)

    def __init__(self, id: Id, body: Body = None, *, headers: Mapping[str, Any] | None = None,
                 redelivered: bool = False, properties: Properties | None = None,
                 key: Id = None) -> None:
        self.id, self.body, self.headers = id, body, headers
        if redelivered:
            self.redelivered = True
        # The copies are what a runner reads, since a subclass's own attributes mean something else.
        if properties is not None:
            if not isinstance(properties, Properties):
                raise UsageError("properties must be an idem_inbox.Properties, not"
                                 f" {type(properties).__name__}")
            self.properties = self._idem_properties = properties
        if key is not None:
            self.key = self._idem_key = key

    def send(self, destination: str, body: Body, headers: Mapping[str, object] | None = None, *,
             properties: Properties | None = None) -> Any:
        """In a runner's handler: stores a message to publish, or an effect to perform, on commit.

        Returns the new message's id. In a handler defined with async def, await it.
        """
        if (handling := running_handler()) is None:
            raise UsageError("message.send() works only inside a runner's handler; in a test, run"
                             " the handler with try_once()")
        return handling.send(destination, body, headers, properties)


keep_in_copies(Message, key="_idem_key", properties="_idem_properties", redelivered="redelivered")


def has_ignored_key(message: Message) -> bool:
    """Whether a key was assigned, or is a subclass's field. This runs no property of a subclass."""
    attributes = getattr(message, "__dict__", {})
    shown, given = attributes.get("key"), attributes.get("_idem_key")
    return shown is not None and (type(shown) is not type(given) or shown != given)


@dataclass
class Position:
    """A message of an ordered stream. after is the previous position.

    For a stream's first message, after is None if its position is 0, and otherwise -1.
    """

    stream: str
    position: int
    after: int | None
    body: Body = None


@dataclass(frozen=True)
class Result:
    """What to tell the broker, with the claim's outcome or else the error.

    An ack has an error if something failed after the commit. value is what the handler returned.
    state tells whether a dead message is stored for a retry, or parked until an operator acts.
    """

    verdict: Verdict
    outcome: str | None = None
    error: Exception | None = None
    value: Any = field(default=None, kw_only=True, compare=False, repr=False)
    state: State | None = field(default=None, kw_only=True, compare=False, repr=False)


ACKS = {outcome: Result("ack", outcome) for outcome in ("claimed", "duplicate")}


@dataclass(frozen=True)
class Call:
    """What the observe hook gets. results has one for each message once the call has ended."""

    consumer: str
    operation: Literal["process", "act", "retry", "receive"]
    messages: Sequence[Message | Position]
    results: list[Result] = field(default_factory=list)


@dataclass(frozen=True, init=False)
class Outgoing:
    """A message that a handler sent. Publish it with this id, so that copies are recognized."""

    id: str
    destination: str
    body: bytes | None
    headers: dict[str, Any]
    # Not fields, so that equality and asdict() cover only those above.
    properties = NO_PROPERTIES

    def __init__(self, id: str, destination: str, body: bytes | None, headers: dict[str, Any], *,
                 properties: Properties | None = None, idempotency_key: str | None = None) -> None:
        vars(self).update(id=id, destination=destination, body=body, headers=headers)
        if properties is not None:
            vars(self)["properties"] = properties
        if idempotency_key is not None:
            vars(self)["idempotency_key"] = idempotency_key

    @property
    def idempotency_key(self) -> str:
        """For an effect to pass to the other system. It is the same in every attempt."""
        return str(vars(self).get("idempotency_key", self.id))


keep_in_copies(Outgoing, properties="properties", idempotency_key="idempotency_key")


def key_of(message: Message | Position) -> str:
    """Returns the id as text. Decodes strictly: replacing bytes could make two ids equal."""
    if isinstance(message, Position):
        return f"{message.stream}@{message.position}"
    try:
        value = message.id
    except AttributeError:
        raise UsageError(f"pass a Message or a Position, not {type(message).__name__}") from None
    if isinstance(value, str) and "\0" not in value:
        return value
    if isinstance(value, bytes | bytearray | memoryview):
        value = bytes(value).decode()
    elif isinstance(value, UUID):
        value = str(value)
    elif isinstance(value, int) and not isinstance(value, bool):
        value = str(int(value))  # a subclass, such as AMQP's ulong, prints differently
    if not isinstance(value, str) or "\0" in value:
        raise InvalidMessage("the message id is missing or is not text")
    return value


def label_of(message: Message | Position) -> str:
    """Returns the id as text, even an invalid one."""
    try:
        return key_of(message)
    except (InvalidMessage, UnicodeError):
        return ascii(getattr(message, "id", None))


def bytes_of(body: Body) -> bytes | None:
    if isinstance(body, bytes) or body is None:
        return body
    if isinstance(body, str):
        return body.encode(errors="surrogatepass")
    if isinstance(body, bytearray | memoryview):
        return bytes(body)
    raise UsageError(f"a body must be bytes, str or None, not {type(body).__name__}")


def shares_claim(first: Message | Position, second: Message | Position) -> bool:
    """Whether one SQL call can claim these consecutive messages."""
    if isinstance(first, Position) and isinstance(second, Position):
        return (second.stream, second.after) == (first.stream, first.position)
    return isinstance(first, Message) and isinstance(second, Message)


def retry(error: Exception) -> Result:
    raise_if_no_verdict(error)
    return Result("retry", error=error)

"""Takes a delivery through its lane to a slot, or into the database."""
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

from ..database.transactions import Transactions
from ..messages.envelope import Envelope
from ..messages.errors import InvalidMessage, RunnerStopped, UnstorableMessage
from ..messages.types import Result, key_of
from ..order.catch_up import CatchUp
from ..order.lanes import UNKEYED, Lanes, Place, lane_of
from ..order.pacing import Pacing
from ..runtime.interface import Signal
from .letter_store import LetterStore
from .slots import Slots
from .tries import Tries

# These messages are parked one after another, because a replay takes them in that order.
WITHOUT_ID = "\0"


@dataclass(slots=True)
class Delivery:
    envelope: Envelope
    only_store: bool
    place: Place | None = None
    turn: Signal | None = None  # None if it need not wait, or is run only in its turn


class Deliveries:
    def __init__(self, transactions: Transactions, slots: Slots, letters: LetterStore, tries: Tries,
                 catch_up: CatchUp, pacing: Pacing, signal: Callable[[], Signal],
                 wake_retry_loop: Callable[[], None], *, is_polling: bool) -> None:
        self._transactions = transactions
        self._slots = slots
        self._letters = letters
        self._tries = tries
        self._catch_up = catch_up
        self._pacing = pacing
        self._signal = signal
        self._wake_retry_loop = wake_retry_loop
        # Without polling, the retry loop may not be running, so no delivery waits for it.
        self._is_polling = is_polling
        self._lanes = Lanes()

    def join(self, delivery: Delivery, on_turn: Callable[[], None] | None = None) -> None:
        """Gives it its place in the order. Without on_turn, run() waits for its turn."""
        key = delivery.envelope.key
        # A webhook without a key must not wait for the single slot's deliveries.
        lane = key if delivery.only_store else lane_of(key, self._slots.count)
        if lane is None and not delivery.envelope.has_id():
            lane = WITHOUT_ID
        if lane is None:
            if on_turn:
                on_turn()
            return
        if on_turn is None:
            delivery.turn = self._signal()
            on_turn = delivery.turn.set
        delivery.place = Place(lane, on_turn)
        self._lanes.join(delivery.place)

    def leave(self, delivery: Delivery, error: BaseException | None) -> None:
        """Must follow every join(). If a keyed message will come again, none may overtake it."""
        if place := delivery.place:
            comes_again = error is not None and not isinstance(error, UnstorableMessage)
            self._lanes.leave(place, evict_later=comes_again and bool(delivery.envelope.key))

    def eviction_of(self, delivery: Delivery) -> Exception | None:
        if not (delivery.place and delivery.place.is_evicted):
            return None
        if self._transactions.is_stopping:
            return RunnerStopped()
        return RuntimeError("an earlier message with the same key was neither processed nor"
                            " stored; have both delivered again")

    async def run(self, delivery: Delivery) -> Result:
        envelope = delivery.envelope
        if delivery.turn and delivery.only_store and envelope.key:
            with self._pacing.hurrying(envelope.key):
                await delivery.turn.wait(None)
        elif delivery.turn:
            await delivery.turn.wait(None)
        if error := self.eviction_of(delivery):
            raise error
        self._transactions.refuse_if_stopping()
        self._transactions.refuse_if_overdue(envelope.waits_until)
        if envelope.problem:
            return await self._tries.fail(envelope, envelope.problem,
                                          is_patient=not delivery.only_store)
        # A redelivered message may be what killed the last process. Stored, its tries are counted.
        if delivery.only_store or envelope.message.redelivered:
            return await self._store(delivery) or await self._try(delivery)
        return await self._try(delivery)

    async def _try(self, delivery: Delivery) -> Result:
        envelope, place = delivery.envelope, delivery.place
        if place and self._is_polling:
            await self._catch_up.wait(place.key)
        if envelope.key and not delivery.only_store and self._is_polling:
            await self._pacing.wait(envelope.key, self._transactions.refuse_if_stopping)
        while not await self._slots.acquire(envelope.waits_until):
            self._transactions.refuse_if_overdue(envelope.waits_until)
        try:
            self._transactions.refuse_if_overdue(envelope.waits_until)
            if place and place.key == UNKEYED:  # the slot keeps the order from here on
                self._lanes.leave(place)
            result = await self._tries.run(envelope)
        finally:
            self._slots.release()
        if envelope.key and result.outcome == "out_of_order":
            return await self._store_behind(envelope.key, delivery)
        if envelope.key and (result.outcome == "claimed" or result.error):
            self._pacing.note_no_line(envelope.key)
        return result

    async def _store_behind(self, key: str, delivery: Delivery) -> Result:
        result = await self._store(delivery)
        if result is None:
            return await self._tries.fail(delivery.envelope, InvalidMessage(
                "the message is too large to wait behind an earlier one of its key"))
        if result.outcome == "received":
            self._pacing.note_joined(key, key_of(delivery.envelope.message))
        return result

    async def _store(self, delivery: Delivery) -> Result | None:
        """Returns None if the inbox refuses it."""
        envelope = delivery.envelope
        if delivery.place and delivery.place.key == UNKEYED:
            # If this process stops first, the note makes the next one wait for the letter.
            envelope = envelope.with_key(UNKEYED)
        store = partial(self._letters.receive, envelope)
        result = await (store() if delivery.only_store
                        else self._transactions.persist(store, until=envelope.waits_until))
        if result and result.outcome == "received":
            if delivery.place and envelope.message.redelivered and self._is_polling:
                self._catch_up.note_stored(delivery.place.key)
            self._wake_retry_loop()
        elif result and not delivery.only_store:
            await self._tries.publish_sent(envelope)
        return result

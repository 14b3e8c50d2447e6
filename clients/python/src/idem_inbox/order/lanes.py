"""A queue of messages for each key, in which only the first has its turn."""
import threading
from collections import deque
from collections.abc import Awaitable, Callable
from functools import partial

from ..messages.types import Result
from ..runtime.interface import Signal

Publish = Callable[[], Awaitable[None]]
InTurn = Callable[[Publish], Awaitable[None]]

UNKEYED = ""  # the lane of the messages without a key, if there is one slot; no real key is empty


def lane_of(key: str | None, slots: int) -> str | None:
    return key or (UNKEYED if slots == 1 else None)


class Place:
    """on_turn is called once: when the place is first, or has been evicted."""

    is_waiting = True
    is_evicted = has_left = False

    def __init__(self, key: str, on_turn: Callable[[], None]) -> None:
        self.key = key
        self.on_turn = on_turn


class Lanes:
    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._lanes: dict[str, deque[Place]] = {}

    def join(self, place: Place) -> None:
        with self._lock:
            lane = self._lanes.setdefault(place.key, deque())
            lane.append(place)
            if len(lane) > 1:
                return
            place.is_waiting = False
        place.on_turn()

    def leave(self, place: Place, evict_later: bool = False) -> None:
        """May be repeated. Evicting the later places keeps them from overtaking this one."""
        woken = []
        with self._lock:
            if place.has_left or place.is_evicted:
                return
            place.has_left, lane = True, self._lanes[place.key]
            while evict_later and lane[-1] is not place:
                lane[-1].is_evicted = True
                woken.append(lane.pop())
            lane.remove(place)
            if not lane:
                del self._lanes[place.key]
            elif lane[0].is_waiting:
                lane[0].is_waiting = False
                woken.append(lane[0])
        for each in reversed(woken):
            each.on_turn()


class PublishingOrder:
    """A letter's commit lets its key's next message run, which must not publish first."""

    def __init__(self, signal: Callable[[], Signal]) -> None:
        self._signal = signal
        self._lanes = Lanes()
        self._keys_publishing: set[str] = set()

    async def run_try(self, key: str, work: Callable[[InTurn], Awaitable[Result]]) -> Result:
        """work gets a function through which it publishes, after the key's earlier tries."""
        turn = self._signal()
        self._lanes.join(place := Place(key, turn.set))
        try:
            # If it committed first, the rest of its line would follow, and each would hold a slot.
            if key in self._keys_publishing:
                await turn.wait(None)
                turn.set()
            return await work(partial(self._publish, key, turn))
        finally:
            self._lanes.leave(place)

    async def _publish(self, key: str, turn: Signal, publish: Publish) -> None:
        await turn.wait(None)
        self._keys_publishing.add(key)
        try:
            await publish()
        finally:
            self._keys_publishing.discard(key)

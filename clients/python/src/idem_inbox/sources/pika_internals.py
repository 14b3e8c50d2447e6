"""All that the package uses of pika beyond its public interface."""
from typing import Any

import pika.spec
from pika.adapters.asyncio_connection import AsyncioConnection

from ..messages.log import unsupported
from .amqp_headers import read_header_frame

SIZE_FIELD = slice(3, 7)  # after a frame's type and channel
FRAME_OVERHEAD = 8  # those three, and the end marker


class HeaderReadingConnection(AsyncioConnection):
    """Splits the input into frames, and decodes those that have headers itself.

    This can go once every supported pika passes tests/test_pika.py without it.
    """

    def __init__(self, *arguments: Any) -> None:
        self.__pending = bytearray()
        self.__has_seen_data = self.__has_seen_frames = False
        super().__init__(*arguments)

    def check_hooks(self) -> None:
        """For a consumer's open connection, whose handshake must have passed through both."""
        if not (self.__has_seen_data and self.__has_seen_frames):
            raise unsupported("pika", "a message with unusual headers could be altered or lost")

    def _on_data_available(self, data: bytes) -> None:
        self.__has_seen_data = True
        pending = self.__pending
        pending += data
        while not self.is_closed:
            size = FRAME_OVERHEAD + int.from_bytes(pending[SIZE_FIELD], "big")
            if len(pending) < size:
                return
            frame = bytes(pending[:size])
            del pending[:size]
            may_decode = self.__has_seen_frames and frame[0] == pika.spec.FRAME_HEADER
            if may_decode and (decoded := read_header_frame(frame)):
                # pika's check for a silent broker has counted the method frame before this one.
                self._process_frame(decoded)
            else:
                super()._on_data_available(frame)

    def _process_frame(self, *arguments: Any) -> Any:
        self.__has_seen_frames = True
        return super()._process_frame(*arguments)


def stay_subscribed_until_closed(channel: Any) -> None:
    """pika cancels a channel's consumers before it closes the channel.

    In between, the standby of a single active consumer would get new messages ahead of those that
    the closing gives back.
    """
    channel.basic_cancel = lambda *_, **__: None

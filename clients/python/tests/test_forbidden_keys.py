"""The publisher's memory of forbidden keys. A real broker is slow to refuse so many."""
import asyncio
from typing import Any
from unittest.mock import Mock

import pytest
from pika.exceptions import ChannelClosedByBroker

from idem_inbox.sources.amqp_channels import Answer, ConfirmChannel, PublishingChannels


def test_only_the_last_1000_forbidden_keys_are_remembered(monkeypatch: pytest.MonkeyPatch) -> None:
    sent: list[str] = []

    async def skip_opening(_channel: ConfirmChannel, _connection: object) -> None:
        pass

    async def refuse(channel: ConfirmChannel, _exchange: str, outgoing: Any) -> Answer:
        sent.append(outgoing.destination)
        channel.lost.set_result(ChannelClosedByBroker(403, "ACCESS_REFUSED"))
        return Answer.CHANNEL_LOST

    async def publish(keys: list[int]) -> None:
        channels = PublishingChannels(Mock())
        for key in keys:
            with pytest.raises(ConnectionError, match="ACCESS_REFUSED"):
                await channels.publish("events", Mock(destination=str(key)))

    monkeypatch.setattr(ConfirmChannel, "_open", skip_opening)
    monkeypatch.setattr(ConfirmChannel, "publish", refuse)
    asyncio.run(publish([*range(1001), 1, 1000, 0]))
    # An unknown key is sent twice: on the shared channel, and then singly.
    assert sent[2 * 1001:] == ["1", "1000", "0", "0"]

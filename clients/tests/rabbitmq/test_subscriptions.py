"""Order and stopping."""
import time

import pytest
from queues import QUORUM, Queue
from services import PORT
from waiting import TIMEOUT, eventually

IDS = [str(n) for n in range(20)]


def test_a_standby_takes_over_in_order_after_the_last_handler(language, start):
    queues = [Queue(kind | {"x-single-active-consumer": True}) for kind in (QUORUM, {})]
    names = [queue.name for queue in queues]
    with queues[0].gate() as waiting:
        for queue in queues:
            for message_id in IDS:
                queue.put(message_id, waiting if message_id == "1" else None)
        active = start(language, *names, slots=1)
        eventually(queues[0].at_gate, 2)
        eventually(start(language, *names, slots=1).state, "ready")
        active.process.terminate()
        time.sleep(1)  # for a standby that is activated too early to show itself
        assert [queue.done() for queue in queues] == [["0"], ["0"]]
    assert active.process.wait(TIMEOUT) == 0
    eventually(lambda: [queue.done() for queue in queues], [IDS, IDS])


@pytest.mark.parametrize(("slots", "headers"), [(1, None), (4, {"key": "k"})], ids=["slot", "key"])
def test_the_order_survives_a_reconnection(language, start, slots, headers, proxy):
    queue, network = Queue(QUORUM), proxy(("127.0.0.1", PORT))
    with queue.gate() as waiting:
        for message_id in IDS:
            queue.put(message_id, waiting if message_id == "5" else None, headers=headers)
        service = start(language, queue.name, slots=slots, port=network.port)
        eventually(queue.at_gate, 1)
        with network.outage():
            eventually(service.state, "waiting_for_broker")
        eventually(service.state, "ready")
    eventually(queue.done, IDS)

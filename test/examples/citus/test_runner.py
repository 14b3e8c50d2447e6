"""The runner, through failures of handlers and crashes of both nodes."""
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import pytest
from cluster import pay

from idem_inbox import Message, UsageError
from idem_inbox.psycopg import Runner
from waiting import wait_until


def test_every_message_takes_effect_once(cluster):
    coordinator = cluster.coordinator
    coordinator.rows("SELECT idem_set_schedule('billing', '1 s', '1 s')")
    ids = [f"m{n}" for n in range(150)]
    tries, published, acknowledged = Counter(), set(), []

    def handler(tx, message):
        pay(tx, message)
        runner.send(tx, message, "receipts", message.id)
        tries[message.id] += 1
        if tries[message.id] == 1 and message.id.endswith("7"):
            raise RuntimeError("bug")

    def deliver(redelivered):
        for key in ids:
            runner.handle(Message(key, "x", redelivered=redelivered))
            acknowledged.append(key)
            time.sleep(0.01)

    def is_settled():
        coordinator.rows("SELECT recover_prepared_transactions(), idem_age('2 min')")
        return not coordinator.rows("""SELECT 1 FROM idem_letter WHERE settled_at IS NULL
                                       UNION ALL SELECT 1 FROM idem_outbox""")

    runner = Runner(coordinator.dsn("app"), "billing", handler, slots=4,
                    publish=lambda outgoing: published.add((outgoing.id, outgoing.body)))
    with ThreadPoolExecutor(3) as pool, runner:
        brokers = [pool.submit(deliver, flag) for flag in (False, False, True)]
        for victim, after in (cluster.worker, 60), (coordinator, 200):
            wait_until(lambda after=after: len(acknowledged) > after)
            victim.crash()
            victim.start()
        for broker in brokers:
            broker.result()
        wait_until(is_settled)

    cluster.recover()
    assert cluster.payments() == dict.fromkeys(ids, 1)
    assert sorted(body.decode() for _, body in published) == sorted(ids)


def test_it_does_not_start_on_a_worker(cluster):
    cluster.add(cluster.spare)
    for node in cluster.nodes[1:]:
        with pytest.raises(UsageError, match="connect to the coordinator"):
            Runner(node.dsn("app"), "billing", pay).start()

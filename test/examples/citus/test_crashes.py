"""Each node crashes in each phase of COMMIT, while every kind of transaction is committing."""
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

from cluster import pay

from idem_inbox import Message, Position
from idem_inbox.psycopg import Inbox
from waiting import wait_until


def work(tx, message):
    """One handler for all kinds, because the retry loop may get any message that failed."""
    pay(tx, message)
    if isinstance(message, Message) and message.id.endswith("/sender"):
        tx.execute("SELECT idem_send_text('receipts', %s)", [message.id])


def deliveries(prefix):
    """Functions of an inbox and a handler. Each pays once, and the batch twice."""
    def message(kind):
        return Message(f"{prefix}/{kind}", "x")

    def batch(inbox, handler):
        first, last = message("first"), message("last")
        inbox.process_batch([first, last], lambda tx, m: (pay if m is first else handler)(tx, m))

    return [
        lambda inbox, handler: inbox.process(message("single"), handler),
        lambda inbox, handler: inbox.process(Position(f"{prefix}/stream", 0, None), handler),
        lambda inbox, handler: inbox.retry_due(handler),
        lambda inbox, handler: inbox.act(message("attempt"), lambda m: None, on_done=handler,
                                         was_done=lambda m: True, lease=600),
        lambda inbox, handler: inbox.process(message("sender"), handler),
        batch,
    ]


KINDS = ["single", "stream", "retry", "attempt", "sender", "first", "last"]
TRANSACTIONS = len(deliveries(""))


def deliver(cluster, delivery, handler):
    with cluster.coordinator.connect("app") as connection:
        delivery(Inbox(connection, "billing", pause=0), handler)


def interrupt(cluster, prefix, crash):
    """Calls crash(commit) when all handlers have paid, and then delivers everything again."""
    coordinator = cluster.coordinator
    coordinator.rows("SELECT idem_receive(%s::text, 'billing', 'x')", f"{prefix}/retry", user="app")
    paid, may_commit = threading.Semaphore(0), threading.Event()

    def pay_and_wait(tx, message):
        if may_commit.is_set():
            tx.close()  # a second try would hide what became of the first
        work(tx, message)
        paid.release()
        may_commit.wait()

    def consume(delivery):
        with suppress(Exception):
            deliver(cluster, delivery, pay_and_wait)

    with ThreadPoolExecutor(TRANSACTIONS) as pool:
        consumers = [pool.submit(consume, delivery) for delivery in deliveries(prefix)]
        try:
            assert all(paid.acquire(timeout=120) for _ in consumers)
            crash(may_commit.set)
        finally:
            may_commit.set()

    cluster.recover()
    coordinator.rows("SELECT idem_age('1 hour')")  # leases end, and retries are due
    for delivery in deliveries(prefix):
        deliver(cluster, delivery, work)
    payments = cluster.payments()
    assert {kind: payments.get(f"{prefix}/{kind}") for kind in KINDS} == dict.fromkeys(KINDS, 1)
    assert coordinator.value("SELECT count(*) FROM idem_outbox WHERE message_id = %s::text",
                             f"{prefix}/sender") == 1


def test_crash_during_commit(cluster):
    # A held worker has prepared. A held coordinator has committed, but told nobody.
    for held in cluster.worker, cluster.coordinator:
        for victim in cluster.worker, cluster.coordinator:
            def crash(commit, held=held, victim=victim):
                with held.commits_held():
                    commit()
                    wait_until(lambda: held.held_commits() >= TRANSACTIONS)
                    victim.crash()
                    victim.start()

            interrupt(cluster, f"held {held.port}, crashed {victim.port}", crash)


def test_crash_of_the_worker_before_commit(cluster):
    def crash(commit):
        cluster.worker.crash()
        cluster.worker.start()

    interrupt(cluster, "early", crash)


def test_crash_after_an_asynchronous_commit(cluster):
    coordinator = cluster.coordinator
    with coordinator.connect("app") as connection:
        connection.execute("SET synchronous_commit = off")
        inbox = Inbox(connection, "billing")
        assert inbox.process(Message("hasty"), pay).outcome == "claimed"
        coordinator.crash()
    coordinator.start()
    with coordinator.connect("app") as connection:
        assert Inbox(connection, "billing").process(Message("hasty"), pay).outcome == "duplicate"
    assert cluster.payments() == {"hasty": 1}

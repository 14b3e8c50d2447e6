"""What follows from one channel for each exchange.

Each test has all languages at once, since a call of rabbitmqctl takes seconds.
"""
import json
from collections.abc import Callable, Iterable

from network import Network
from queues import QUORUM, Queue, channel, column, database, enqueue, rabbitmqctl
from services import LANGUAGES, PORT, Service
from waiting import eventually, wait_until

Start = Callable[..., Service]


def new_senders() -> dict[str, Queue]:
    """By language. Their failed messages are not tried again."""
    senders = {language: Queue() for language in LANGUAGES}
    for sender in senders.values():
        column("SELECT idem_set_schedule(%s, '1 hour', '1 hour')", sender.name)
    return senders


def enqueue_all(sender: Queue, keys: Iterable[str], exchange: str = "amq.topic") -> list[str]:
    with database.transaction():
        return [enqueue(sender, destination=key, headers={"$idem_send": {"exchange": exchange}})
                for key in keys]


def wait_until_only(sender: Queue, unsent: Iterable[str]) -> None:
    eventually(lambda: set(sender.unsent("true")), set(unsent))


def test_a_forbidden_key_goes_singly_until_it_is_allowed(
        start: Start, proxy: Callable[..., Network]) -> None:
    def send(out: Queue, *words: str) -> list[str]:
        return enqueue_all(out, (f"{out.name}.{word}" for word in words), "guarded")

    def settle(out: Queue) -> list[str]:
        wait_until(lambda: all(out.unsent("error").values()))
        return sorted(out.drain())

    def duplicates_nothing(out: Queue, forbidden: str) -> bool:
        ids = send(out, *(["orders"] * 19 + [forbidden]) * 3)
        del ids[19::20]
        return settle(out) == sorted(ids)

    senders, networks = new_senders(), {each: proxy(("127.0.0.1", PORT)) for each in LANGUAGES}
    channel.exchange_declare("guarded", "topic")
    rabbitmqctl("set_topic_permissions", "guest", "guarded", "orders$", ".*")
    for language, out in senders.items():
        channel.queue_bind(out.name, "guarded", f"{out.name}.*")
        start(language, out.name, relay=True, port=networks[language].port, query="?heartbeat=0")
        for word in ("payroll", "secrets"):
            send(out, word)
            assert settle(out) == []
    assert [name for name, out in senders.items() if not duplicates_nothing(out, "payroll")] == []

    rabbitmqctl("set_topic_permissions", "guest", "guarded", "(orders|payroll)$", ".*")
    for language, out in senders.items():
        ids = send(out, *["payroll"] * 5)
        assert settle(out) == sorted(ids), language
        assert duplicates_nothing(out, "secrets"), language
        # Sent singly, the second would wait for the confirmation of the first.
        networks[language].sessions()[-1].loses_answers = True
        send(out, *["payroll"] * 5)
        eventually(out.length, 5)


def test_a_relay_needs_one_of_its_users_channels(start: Start) -> None:
    """Unlike channel_max, this limit is not negotiated, and the user's consumers share it."""
    senders, relays = new_senders(), {}
    rabbitmqctl("add_user", "limited", "secret")
    rabbitmqctl("set_permissions", "limited", ".*", ".*", ".*")
    rabbitmqctl("set_user_limits", "limited", json.dumps({"max-channels": len(senders)}))
    for language, out in senders.items():
        enqueue_all(out, (f"{out.name}.{number % 10}" for number in range(150)))
        relays[language] = start(language, out.name, relay=True,
                                 url=f"amqp://limited:secret@127.0.0.1:{PORT}")
    for language, out in senders.items():
        wait_until_only(out, [])
        assert out.length() == 150, language
        assert "waiting for the broker" not in relays[language].log()


def test_a_sender_of_its_own_isolates_an_unavailable_queue(start: Start) -> None:
    """A few messages for that queue need no such remedy, on a channel that has used it before."""
    audit, senders, auditors = Queue(QUORUM), new_senders(), new_senders()
    for language, sender in [*senders.items(), *auditors.items()]:
        enqueue_all(sender, [f"{audit.name}.seen"])
        start(language, sender.name, relay=True)
        wait_until_only(sender, [])

    with audit.unavailable():
        for auditor in auditors.values():
            enqueue_all(auditor, [f"{audit.name}.seen"] * 100)
        wait_until(lambda: all(all(each.unsent("tries").values()) for each in auditors.values()))
        for out in senders.values():
            ids = enqueue_all(out, [f"{audit.name}.seen", *[f"{out.name}.placed"] * 9] * 15)
            wait_until_only(out, ids[::10])
            assert out.length() == 135

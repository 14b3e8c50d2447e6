"""Sending from the application's own transaction, and the relay that publishes it."""
from harness import Gate, Mailer, Raise, eventually, expect, scenario, wait_until


def texts(*relays):
    return sorted(outgoing.text for relay in relays for outgoing in relay.published)


@scenario(adapters=True)
def test_a_request_sends_if_its_transaction_commits(world):
    ids = {}

    def request(tx):
        tx.sql("INSERT INTO effect VALUES ('order')")
        ids["first"] = tx.send(b"first", {"a": "b"}, properties={"type": "placed"}, sender="web")
        tx.sql("SAVEPOINT attempt")
        tx.send(b"undone", sender="web")
        tx.sql("ROLLBACK TO attempt")
        ids["second"] = tx.send(b"second", sender="web")

    def failing_request(tx):
        tx.send(b"rolled back", sender="web")
        raise Raise()

    def handler(attempt):
        ids["third"] = attempt.send(b"third", sender="web")
        attempt.send(b"the handler's own")

    world.tighten()
    world.sql("SELECT idem_register('web', owner => 'consumers')")
    process = world.start(handler, publish=True)
    process.transaction(failing_request).error()
    process.transaction(request).wait()
    process.handle("a").wait()
    expect((world.effects(), texts(process)), (["a", "order"], ["the handler's own"]))
    process.stop().wait()
    process.published.clear()

    # A runner's sweeper would leave them alone for longer than the suite waits.
    process.create("web", relay=True, publish_timeout=600).wait()
    process.start().wait()
    eventually(lambda: world.backlog("unsent"), 0)
    expect({each.text: each.id for each in process.published}, ids)
    expect([(each.headers, each.properties) for each in process.published if each.text == "first"],
           [({"a": "b"}, {"type": "placed"})])


@scenario(quick=True, any_edition=True)
def test_relays_get_past_bad_messages_and_outages(world):
    hanging, mailer = Gate(), Mailer()

    def publish(outgoing):
        if outgoing.text == "hangs":
            hanging(outgoing)
        if outgoing.text == "fails":
            raise Raise()

    def start_relay():
        return world.start(relay=True, publish=publish, mailer=mailer, publish_timeout=600)

    def send(names, **fields):
        def request(tx):
            for name in names:
                tx.send(name.encode(), sender="orders", **fields)
        first.transaction(request).wait()

    first = start_relay()
    send(["hangs", "fails", "behind them"])
    hanging.wait_for()
    send(["later"])
    eventually(lambda: texts(first), ["behind them", "later"])
    hanging.open()
    eventually(lambda: world.unsent("error IS NOT NULL"), {"fails": True})

    second, burst = start_relay(), [f"order {n}" for n in range(10, 30)]
    send(burst)
    send(burst, destination="email")
    eventually(lambda: list(world.unsent("id")), ["fails"])
    expect(texts(first, second), ["behind them", "hangs", "later", *burst])
    expect(mailer.called(), burst)
    expect([each.idempotency_key for each in mailer.calls], [each.id for each in mailer.calls])

    second.stop().wait()
    world.server.crash()
    eventually(first.status, "waiting_for_database")
    world.server.start()
    world.sql("SELECT idem_claim('by SQL', 'orders');"
              " SELECT idem_send('out', 'by SQL'), idem_finish()")
    wait_until(lambda: "by SQL" in texts(first))
    eventually(lambda: (first.status(), second.status()), ("ready", "stopped"))


@scenario(adapters=True, any_edition=True)
def test_a_request_sends_in_one_statement(world):
    def request(tx):
        tx.sql("SELECT 'before'")
        tx.send(sender="web")
        tx.sql("SELECT 'after'")

    world.sql("ALTER ROLE app SET log_statement = 'all'")
    process = world.create()
    for _ in ("finds the inbox", "knows it"):
        process.transaction(request).wait()
    statements = world.server.log.read_text().rpartition("'before'")[2].partition("'after'")[0]
    # These hide their connection, so only the server can tell that the transaction is still open.
    needed = 2 if world.runner_name in ("kysely", "prisma") else 1
    expect((statements.count("LOG:") - 1, world.backlog("unsent")), (needed, 2))

"""The story of examples/bookstore, on the servers that tools/demo/bookstore has started."""
import contextlib
import json
import os
import signal
import time
import urllib.request

import rabbit
from consumer import Consumers
from databases import connect
from mail_server import SENT, UNSENT, MailServer
from pika import BasicProperties
from settings import EXAMPLES, HAS_DOTNET, SANDBOX, port
from waiting import expect, wait_until

ORDERS_URL = f"http://127.0.0.1:{port('HTTP')}/orders"
STOCKS = {"C#": ["dotnet", SANDBOX / "dotnet/stock/stock.dll"]} if HAS_DOTNET else {}
STOCKS["Python"] = [EXAMPLES / "bookstore/stock.py"]
without_proxy = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def confirm(actual, expected, claim):
    expect(actual, expected, f'the result for "{claim}"')
    print("ok -", claim)


def request(method, order):
    """Repeats it until the shop answers."""
    def is_answered():
        try:
            without_proxy.open(urllib.request.Request(
                f"{ORDERS_URL}/{order}", b'{"title": "Dune"}', {"Content-Type": "application/json"},
                method=method), timeout=60).close()
        except OSError:
            return False
        return True

    wait_until(is_answered, "the shop answers")


def place_orders(count=10):
    for _ in range(count):
        orders.append(len(orders) + 1)
        request("PUT", orders[-1])


def publish(routing_key, body):
    channel.basic_publish("bookstore", routing_key, body,
                          BasicProperties(message_id=f"{routing_key} {len(orders)}"))


def movements(order):
    return [copies for copies, in rows(
        "SELECT copies FROM stock_movement WHERE order_id = %s ORDER BY copies", order)]


def wait_for_mails():
    wait_until(lambda: mail_server.mails.keys() == set(orders) and not rows(
        "SELECT FROM idem_backlog WHERE received + retrying + unsent > 0"), "the emails are sent")


def restart_later(killed):
    """Ends the leases, which is safe only while the mailer is not sending."""
    if killed is not mail:
        mail.stop()
    wait_until(lambda: not rows("SELECT FROM pg_stat_activity WHERE application_name = ANY (%s)",
                                [killed.application, mail.application]), "the sessions have ended")
    database.execute("SELECT idem_age('11 min')")
    killed.revive()
    mail.revive()
    wait_for_mails()


def kill_in_database(service, event):
    """A trigger holds the service there. If it is deferred, the commit still succeeds."""
    database.execute(f"""CREATE CONSTRAINT TRIGGER held AFTER {event} FOR EACH ROW
                         WHEN (current_setting('application_name') = '{service.application}')
                         EXECUTE FUNCTION hold()""")
    database.execute("SELECT pg_advisory_lock(1)")
    place_orders()
    wait_until(lambda: rows("SELECT FROM pg_stat_activity WHERE wait_event = 'advisory'"),
               f"it waits after {event}")
    service.kill()
    database.execute("SELECT pg_advisory_unlock(1)")
    restart_later(service)
    database.execute(f"DROP TRIGGER held ON {event.split()[2]}")


def kill_mailer(step):
    mail_server.stall_at = step
    place_orders()
    wait_until(lambda: mail_server.is_stalled, f"it waits {step}")
    mail.kill()
    mail_server.release()
    restart_later(mail)


def check_events():
    cancelled, early = orders[-1], len(orders) + 1
    request("DELETE", cancelled)
    request("DELETE", cancelled)
    publish("order.cancelled", json.dumps({"data": {"order_id": early}}))
    publish("order.shipped", "{}")
    publish("order.placed", "{")

    def listed():
        return rows("SELECT split_part(message_id::text, ' ', 1), state FROM idem_attention"
                    " WHERE consumer = 'stock' ORDER BY 1")

    wait_until(lambda: len(listed()) == 3 and len(movements(cancelled)) > 1, "all are handled")
    confirm(listed(), [("order.cancelled", "retrying"), ("order.placed", "parked"),
                       ("order.shipped", "parked")],
            "a cancellation waits for its order; a bad body and an unknown event are parked")
    rows("SELECT idem_settle(message_id, consumer, entry, 'dismiss') FROM idem_attention"
         " WHERE consumer = 'stock' AND state = 'parked'")
    place_orders(1)
    wait_until(lambda: movements(early), "the late order is reserved")
    rows("SELECT idem_replay('stock')")
    wait_for_mails()
    confirm([movements(cancelled), movements(early)], [[-1, 1]] * 2,
            "each cancellation put its book back once")


def play():
    database.execute("""CREATE FUNCTION hold() RETURNS trigger LANGUAGE plpgsql AS $$
                        BEGIN PERFORM pg_advisory_xact_lock_shared(1); RETURN NULL; END $$""")
    print("Ten orders come in, and the first request is sent twice. Each kill gets ten more.")
    place_orders()
    request("PUT", 1)
    wait_for_mails()

    print("Killing the shop (Node.js) before it publishes an order.")
    kill_in_database(shop, "UPDATE ON idem_outbox")
    print("Killing it after it has published, so that it publishes again.")
    kill_in_database(shop, "DELETE ON idem_outbox")

    for language, command in STOCKS.items():
        if command != stock.command:
            stock.kill()
            stock.command = command
            restart_later(stock)
        print(f"Killing the stock service ({language}) in the middle of a reservation.")
        kill_in_database(stock, "INSERT ON stock_movement")
        print("Killing it between its commit and its acknowledgement.")
        kill_in_database(stock, "INSERT ON stock_movement INITIALLY DEFERRED")
        check_events()

    for step in (UNSENT, SENT):
        print(f"Killing the mailer (Python) {step}.")
        kill_mailer(step)

    for service in services:
        service.terminate()
    confirm([service.exit_status() for service in services], [0, 0, 0],
            "after SIGTERM, each service exits with status 0")
    confirm(rows("SELECT order_id FROM stock_movement WHERE copies < 0 ORDER BY 1"),
            [(order,) for order in orders], f"each of the {len(orders)} orders was reserved once")
    confirm(sorted(mail_server.mails.elements()), orders, "and mailed once")
    confirm(rows("SELECT * FROM idem_attention"), [], "nothing needs an operator")


def serve():
    request("DELETE", 0)
    print(f"""The bookstore is open until you press Ctrl-C. In another terminal, try:

    curl -X PUT {ORDERS_URL}/1 --json '{{"title": "Dune"}}'
    curl -X DELETE {ORDERS_URL}/1
    psql -h {SANDBOX} -U postgres -c 'TABLE stock_movement'
""")
    shown = mail_server.mails.copy()
    with contextlib.suppress(KeyboardInterrupt):
        while True:
            for order in (mail_server.mails.copy() - shown).elements():
                print(f"The mail server has received the email for order {order}.")
                shown[order] += 1
            time.sleep(0.2)


# So that the services are killed.
signal.signal(signal.SIGTERM, signal.default_int_handler)
database = connect()
rows = database.rows
channel = rabbit.open_channel()
mail_server = MailServer()
orders = []
start = Consumers(SANDBOX)
try:
    services = shop, stock, mail = (
        start("shop", ["node", EXAMPLES / "bookstore/shop.js"]),
        start("stock", next(iter(STOCKS.values()))),
        start("mail", [EXAMPLES / "bookstore/mail.py", "mail"]))
    if os.environ.get("SERVE") == "yes":
        serve()
    else:
        play()
finally:
    start.close()
    mail_server.controller.stop()

"""The story of examples/bookstore, on the servers that tools/demo/bookstore has started."""
import contextlib
import json
import os
import time
import urllib.request

import pika

from lib import EXAMPLES, SANDBOX, Consumer, connect, equal, finish, wait_until
from mail_server import SENT, UNSENT, MailServer

ORDERS_URL = f"http://127.0.0.1:{os.environ['HTTP_PORT']}/orders"
STOCK_DLL = SANDBOX + "/dotnet/stock/stock.dll"
STOCKS = {"C#": ["dotnet", STOCK_DLL]} if os.path.exists(STOCK_DLL) else {}
STOCKS["Python"] = [EXAMPLES + "/bookstore/stock.py"]
without_proxy = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def rows(query, *values):
    return database.execute(query, values or None).fetchall()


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

    wait_until(is_answered, "the shop's answer")


def place_orders(count=10):
    for _ in range(count):
        orders.append(len(orders) + 1)
        request("PUT", orders[-1])


def publish(routing_key, body):
    with pika.BlockingConnection(pika.URLParameters(os.environ["AMQP_URL"])) as broker:
        broker.channel().basic_publish("bookstore", routing_key, body, pika.BasicProperties(
            message_id=f"{routing_key} {len(orders)}"))


def movements(order):
    return [copies for copies, in rows(
        "SELECT copies FROM stock_movement WHERE order_id = %s ORDER BY copies", order)]


def wait_for_mails():
    wait_until(lambda: mail_server.mails.keys() == set(orders) and not rows(
        "SELECT FROM idem_backlog WHERE received + retrying + unsent > 0"), "the emails")


def restart_later(killed):
    """Ends the leases, which is safe only while the mailer is not sending."""
    if killed is not mail:
        mail.terminate()
        mail.process.wait(60)
    wait_until(lambda: not rows("SELECT FROM pg_stat_activity WHERE application_name = ANY (%s)",
                                [killed.application(), mail.application()]), "the sessions' end")
    database.execute("SELECT idem_age('11 min')")
    killed.revive()
    mail.revive()
    wait_for_mails()


def kill_in_database(service, event):
    """A trigger holds the service there. If it is deferred, the commit still succeeds."""
    database.execute(f"""CREATE CONSTRAINT TRIGGER held AFTER {event} FOR EACH ROW
                         WHEN (current_setting('application_name') = '{service.application()}')
                         EXECUTE FUNCTION hold()""")
    database.execute("SELECT pg_advisory_lock(1)")
    place_orders()
    wait_until(lambda: rows("SELECT FROM pg_stat_activity WHERE wait_event = 'advisory'"), event)
    service.kill()
    database.execute("SELECT pg_advisory_unlock(1)")
    restart_later(service)
    database.execute(f"DROP TRIGGER held ON {event.split()[2]}")


def kill_mailer(step):
    mail_server.stall_at = step
    place_orders()
    wait_until(lambda: mail_server.is_stalled, step)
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

    wait_until(lambda: len(listed()) == 3 and len(movements(cancelled)) > 1, "the events")
    equal(listed(), [("order.cancelled", "retrying"), ("order.placed", "parked"),
                     ("order.shipped", "parked")],
          "a cancellation waits for its order; a bad body and an unknown event are parked")
    rows("SELECT idem_settle(message_id, consumer, entry, 'dismiss') FROM idem_attention"
         " WHERE consumer = 'stock' AND state = 'parked'")
    place_orders(1)
    wait_until(lambda: movements(early), "the late order")
    rows("SELECT idem_replay('stock')")
    wait_for_mails()
    equal([movements(cancelled), movements(early)], [[-1, 1]] * 2,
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
    equal([service.process.wait(60) for service in services], [0, 0, 0],
          "after SIGTERM, each service exits with status 0")
    equal(rows("SELECT order_id FROM stock_movement WHERE copies < 0 ORDER BY 1"),
          [(order,) for order in orders], f"each of the {len(orders)} orders was reserved once")
    equal(sorted(mail_server.mails.elements()), orders, "and mailed once")
    equal(rows("SELECT * FROM idem_attention"), [], "nothing needs an operator")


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


database = connect()
mail_server = MailServer()
orders = []
services = shop, stock, mail = (
    Consumer("shop", 1, ["node", EXAMPLES + "/bookstore/shop.js"]),
    Consumer("stock", 1, next(iter(STOCKS.values()))),
    Consumer("mail", 1, [EXAMPLES + "/bookstore/mail.py", "mail"]))
try:
    if os.environ.get("SERVE") == "yes":
        serve()
    else:
        play()
finally:
    for each in services:
        each.kill()
    mail_server.controller.stop()
finish()

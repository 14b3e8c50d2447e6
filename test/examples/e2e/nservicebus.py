"""examples/nservicebus under duplicates and kills, compared with NServiceBus's own outbox."""
import json
import os
import pathlib
import tempfile
import uuid
from xml.sax.saxutils import escape

from envelopes import bad_messages
from kill_points import POINTS, kill_at, message_id
from lib import (SANDBOX, Consumer, Work, connect, create_database, dotnet, equal, finish, register,
                 wait_until)
from message_table import DEAD, PROCESSED, failing_work

PROGRAM = dotnet("Sales/Sales.dll")
ORDERS = range(20)


def to_xml(data):
    return (f'<OrderPlaced xmlns="http://tempuri.net/Bookstore"><OrderId>{data["order_id"]}'
            f'</OrderId><Title>{escape(data["title"])}</Title><Copies>{data["copies"]}</Copies>'
            '</OrderPlaced>').encode(errors="surrogateescape")


class Transport:
    """The learning transport keeps a message as a header file and a body file."""

    def __init__(self):
        self.root = pathlib.Path(tempfile.mkdtemp(dir=SANDBOX))
        (self.root / "Sales/.bodies").mkdir(parents=True)

    def put(self, identity, body):
        name = uuid.uuid4()
        (self.root / f"Sales/.bodies/{name}.body.txt").write_bytes(body)
        (self.root / "new").write_text(json.dumps({
            "NServiceBus.MessageId": identity,
            "NServiceBus.EnclosedMessageTypes": "Bookstore.OrderPlaced"}))
        (self.root / "new").rename(self.root / f"Sales/{name}.metadata.txt")

    def send(self, order):
        self.put(message_id(order), to_xml({"order_id": order, "title": "Dune", "copies": 2}))

    def bodies(self, queue):
        return [path.read_bytes() for path in self.root.glob(f"{queue}/.bodies/*")]

    def drain(self):
        wait_until(lambda: not list(self.root.glob("Sales/.bodies/*")), "an empty queue", 180)


def test_bad_messages(transport):
    sent = []
    with failing_work(work.database):
        for message, identity, damage in bad_messages():
            sent.append((message, damage(to_xml(message.data)).replace(b"\\ud800", b"&#xD800;")))
            transport.put(identity, sent[-1][1])
            wait_until(lambda: work.done(sent[0][0].order), "the first message")
        transport.drain()
    dead = transport.bodies("error")
    for message, body in sent:
        # Without an id header, NServiceBus uses the transport's id, which redeliveries keep.
        fate = message.fate if message.id else PROCESSED
        if not body:
            fate = "consumed by NServiceBus before the handler stage"
        equal((work.done(message.order), body in dead), (fate == PROCESSED, fate == DEAD),
              f"NServiceBus: {message.name}: {fate}")


def compare(mode, doubled):
    work.database.execute("DELETE FROM reservation WHERE consumer = 'Sales'")
    transport = Transport()
    consumer = Consumer("nservicebus", mode, ["dotnet", PROGRAM, mode, str(transport.root)])
    try:
        for order, point in enumerate(POINTS[1:]):
            kill_at(point, consumer, work, order, transport.send)
        for order in ORDERS:
            transport.send(order)
            transport.send(order)
        transport.drain()
        rows, orders = work.effects()
        equal((orders, rows - orders, transport.bodies("error")), (len(ORDERS), doubled, []),
              f"NServiceBus, {mode}: no order lost, {doubled} extra reservations")
        equal(len(ORDERS) - len(set(transport.bodies("Statistics"))), 0,
              f"NServiceBus, {mode}: no outgoing message lost")
        if mode == "inbox":
            equal(work.one("SELECT count(*) FROM idem_unsent_next(%s, 100, '0')"), (0,),
                  "NServiceBus: dispatched messages are deleted")
            test_bad_messages(transport)
    finally:
        consumer.kill()


def test_inbox_outside_search_path():
    create_database("sales", schema="inbox")
    register("Sales", dbname="sales")
    os.environ["NPGSQL"] += ";Database=sales;Search Path=public"
    transport = Transport()
    transport.send(1)
    transport.send(1)
    consumer = Consumer("nservicebus", "schema", ["dotnet", PROGRAM, "inbox", str(transport.root)])
    try:
        transport.drain()
    finally:
        consumer.kill()
    with connect(dbname="sales") as sales:
        counts = sales.execute("SELECT (SELECT count(*) FROM reservation),"
                               " (SELECT count(*) FROM inbox.idem_outbox)").fetchone()
    equal((counts, len(set(transport.bodies("Statistics"))), transport.bodies("error")),
          ((1, 0), 1, []), "NServiceBus: the inbox can be outside the search path")


register("Sales")
work = Work("Sales")
try:
    compare("inbox", doubled=0)
    work.database.execute(
        """CREATE TABLE "Sales_OutboxData" (
               "MessageId" varchar(200) PRIMARY KEY, "Dispatched" boolean NOT NULL DEFAULT false,
               "DispatchedAt" timestamp, "PersistenceVersion" varchar(23), "Operations" jsonb)""")
    compare("outbox", doubled=0)
    # 20 second copies, 3 third copies, and the redelivery after the commit.
    compare("none", doubled=24)
finally:
    work.end()
    work.database.execute('DROP TABLE IF EXISTS "Sales_OutboxData"')
test_inbox_outside_search_path()
finish()

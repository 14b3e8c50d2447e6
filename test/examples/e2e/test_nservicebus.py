"""examples/nservicebus under duplicates and kills, compared with NServiceBus's own outbox."""
import json
import os
import uuid
from xml.sax.saxutils import escape

import pytest
from envelopes import bad_messages
from kill_points import POINTS, kill_at, message_id
from message_table import DEAD, PROCESSED, make_work_fail, make_work_lose_claim
from programs import dotnet, needs_dotnet
from waiting import wait_until
from work import Work

pytestmark = needs_dotnet

ORDERS = range(20)


def to_xml(data):
    return (f'<OrderPlaced xmlns="http://tempuri.net/Bookstore"><OrderId>{data["order_id"]}'
            f'</OrderId><Title>{escape(data["title"])}</Title><Copies>{data["copies"]}</Copies>'
            '</OrderPlaced>').encode(errors="surrogateescape")


class Transport:
    """The learning transport keeps a message as a header file and a body file."""

    def __init__(self, root):
        self.root = root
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
        wait_until(lambda: not list(self.root.glob("Sales/.bodies/*")), "the queue is empty")


@pytest.fixture
def transport(directory):
    return Transport(directory / "transport")


@pytest.fixture
def start_sales(start, transport):
    return lambda mode: start("Sales", [*dotnet("Sales"), mode, transport.root])


# Without either, the copies are 20 second ones, 3 third ones, and the redelivery after the commit.
@pytest.mark.parametrize(("mode", "doubled"), [("inbox", 0), ("outbox", 0), ("none", 24)])
def test_no_order_is_lost_and_copies_need_an_inbox(mode, doubled, database, transport, start_sales):
    database.execute("""CREATE TABLE "Sales_OutboxData" (
        "MessageId" varchar(200) PRIMARY KEY, "Dispatched" boolean NOT NULL DEFAULT false,
        "DispatchedAt" timestamp, "PersistenceVersion" varchar(23), "Operations" jsonb)""")
    work, consumer = Work("Sales"), start_sales(mode)
    for order, point in enumerate(POINTS[1:]):
        kill_at(point, consumer, work, order, transport.send)
    for order in ORDERS:
        transport.send(order)
        transport.send(order)
    transport.drain()
    assert work.effects() == (len(ORDERS) + doubled, len(ORDERS))
    assert transport.bodies("error") == []
    assert len(set(transport.bodies("Statistics"))) == len(ORDERS)
    assert database.rows("SELECT * FROM idem_outbox") == []


def test_each_bad_message_is_processed_once_or_kept_whole(database, transport, start_sales):
    make_work_fail(database)
    work, sent = Work("Sales"), []
    start_sales("inbox")
    for message, identity, damage in bad_messages():
        sent.append((message, damage(to_xml(message.data)).replace(b"\\ud800", b"&#xD800;")))
        transport.put(identity, sent[-1][1])
        work.await_order(sent[0][0].order)  # Later ones reuse its id.
    transport.drain()

    dead = transport.bodies("error")
    for message, body in sent:
        # Without an id header, NServiceBus uses the transport's id, which redeliveries keep.
        fate = message.fate if message.id else PROCESSED
        if not body:
            fate = "consumed by NServiceBus before the handler stage"
        assert (work.done(message.order), body in dead) == (fate == PROCESSED, fate == DEAD), (
            message.name)


def test_a_message_with_a_lost_claim_goes_to_the_error_queue_at_once(database, transport,
                                                                     start_sales):
    tries = make_work_lose_claim(database, f"PERFORM idem_release('{message_id(1)}', 'Sales')")
    transport.send(1)
    start_sales("inbox")
    transport.drain()
    assert (tries(), database.rows("TABLE reservation")) == (1, [])
    assert (len(transport.bodies("error")), transport.bodies("Statistics")) == (1, [])


def test_the_inbox_can_be_outside_the_search_path(create_database, transport, start_sales,
                                                  monkeypatch):
    database = create_database(schema="inbox")
    monkeypatch.setenv("NPGSQL", os.environ["NPGSQL"] + ";Search Path=public")
    transport.send(1)
    transport.send(1)
    start_sales("inbox")
    transport.drain()
    assert database.value("SELECT count(*) FROM reservation") == 1
    assert database.rows("SELECT * FROM inbox.idem_outbox") == []
    assert (len(set(transport.bodies("Statistics"))), transport.bodies("error")) == (1, [])

#!/usr/bin/python3
"""SQLAlchemy: claim on the session's connection to the primary. Runs on psycopg 2"""
import sys
import uuid

from sqlalchemy import Column, Integer, Text, create_engine, func, select, text
from sqlalchemy.exc import DBAPIError
from sqlalchemy.orm import declarative_base, sessionmaker

consumer = sys.argv[1]
engine = create_engine("postgresql+psycopg2://", future=True)
Session = sessionmaker()


class Reservation(declarative_base()):
    __tablename__ = "reservation"
    order_id = Column(Integer, primary_key=True)
    consumer = Column(Text, default=consumer)
    title = Column(Text, default="Dune")
    copies = Column(Integer, default=1)


def primary(session):
    """session.execute() may cache a SELECT, or route it to a replica."""
    return session.connection(bind_arguments={"bind": engine})


def process(message_id, work):
    with Session(bind=engine) as session, session.begin():
        outcome = primary(session).scalar(select(func.idem_claim(message_id, consumer)))
        if outcome == "claimed":
            work(session)
            primary(session).scalar(select(func.idem_complete()))
    return outcome


def reserve(session, order_id):
    session.add(Reservation(order_id=order_id))


def fail(session):
    reserve(session, 2)
    session.flush()
    raise RuntimeError("the handler fails")


def swallow(session):
    try:
        session.execute(text("SELECT 1 / 0"))
    except DBAPIError:
        pass


def work_beside_a_copy(session):
    reserve(session, 2)
    with engine.connect() as copy:
        print("a copy meanwhile:", copy.scalar(
            text("SELECT idem_claim('order-2', :consumer, max_wait => '0')"),
            {"consumer": consumer}))


message = uuid.UUID("0192f0c1-7b1e-7cc2-9d5e-5d0f2b8f6c11")
print("uuid:", process(message, lambda session: reserve(session, 1)))
print("the same as text:", process(str(message), fail))
try:
    process("order-2", fail)
except RuntimeError as error:
    print("rolled back:", error)
try:
    process("order-2", swallow)
except DBAPIError:
    print("rolled back: the handler swallows an error")
print("redelivered:", process("order-2", work_beside_a_copy))

with Session(bind=engine) as session, session.begin():
    batch = primary(session).execute(
        text("SELECT * FROM idem_claim_many(:ids, :consumer)"),
        {"ids": ["order-2", "order-3"], "consumer": consumer}).all()
    for i, (message_id, outcome) in enumerate(batch):
        if outcome != "claimed":
            continue
        try:
            with session.begin_nested():
                reserve(session, int(message_id[6:]))
        except DBAPIError:
            # The claim precedes the savepoint, so give it back.
            primary(session).execute(select(func.idem_release(message_id, consumer)))
            batch[i] = (message_id, "released")
    primary(session).scalar(select(func.idem_complete()))
print("batch:", *(outcome for _, outcome in batch))

try:
    with engine.connect().execution_options(isolation_level="AUTOCOMMIT") as connection:
        connection.execute(select(func.idem_claim("order-4", consumer)))
except DBAPIError as error:
    print("without a transaction:", error.orig.pgcode)

"""The SQLAlchemy example with sessions that cache SELECTs and route them to a replica."""
import os

from sqlalchemy import column, create_engine, event, select, table
from sqlalchemy.orm import Session, sessionmaker
from sqlalchemy.sql import Select

from example import load

example = load("with_sqlalchemy")
replica = create_engine(example.engine.url, connect_args={"host": os.environ["REPLICA_HOST"]})
cache = {}


class RoutingSession(Session):
    def get_bind(self, mapper=None, clause=None, **options):
        return replica if isinstance(clause, Select) else super().get_bind(mapper, **options)


@event.listens_for(RoutingSession, "do_orm_execute")
def cached(state):
    key = str(state.statement.compile(compile_kwargs={"literal_binds": True}))
    if key not in cache:
        cache[key] = state.invoke_statement().freeze()
    return cache[key]()


def probe(name):
    with example.Session() as session:
        return session.scalar(select(table("probe", column(name))))


def deliver(order):
    return example.process(f"order-{order}", lambda session: example.reserve(session, order))


example.Session = sessionmaker(class_=RoutingSession)
if probe("token") == probe("token"):
    print("control: a SELECT is cached")
if probe("replica"):
    print("control: a SELECT goes to the replica")
print("twice:", deliver(11), deliver(11))
with example.engine.connect() as connection, connection.begin() as enclosing:
    example.Session.configure(bind=connection)
    first = deliver(12)
    enclosing.rollback()
print("enclosed:", first, deliver(12))

"""SQLAlchemy raises StaleDataError both for a row that has changed and for one that is gone."""
import pytest
from sqlalchemy import Column, Integer
from sqlalchemy.orm import declarative_base

from idem_inbox import Message
from runners import RIGS, AsyncRig


class Stock(declarative_base()):
    __tablename__ = "stock"
    id = Column(Integer, primary_key=True)
    copies = Column(Integer)
    version = Column(Integer)
    __mapper_args__ = {"version_id_col": version}


class PlainStock(declarative_base()):
    __tablename__ = "stock"
    id = Column(Integer, primary_key=True)
    copies = Column(Integer)


pytestmark = pytest.mark.parametrize("rig", [name for name in RIGS if "sqlalchemy" in name],
                                     indirect=True)


@pytest.fixture
def count_runs(rig, world):
    """Handles one message with a function of the session and the number of the run."""
    def handle(work):
        runs = []

        async def handler(tx, _message):
            runs.append(tx)
            if isinstance(rig, AsyncRig):
                await tx.run_sync(work, len(runs))
            else:
                work(tx, len(runs))

        rig.start(world.consumer, handler)
        rig.handle(Message("a"))
        return len(runs)

    world.execute("SELECT idem_set_schedule($consumer, '1 hour', '1 hour');"
                  " CREATE TABLE stock (id, copies, version) AS VALUES (1, 0, 1), (2, 0, 1);"
                  " GRANT ALL ON stock TO app")
    yield handle
    world.execute("DROP TABLE stock")


@pytest.mark.parametrize("model", [Stock, PlainStock])
def test_a_row_that_is_gone_is_an_ordinary_failure(count_runs, world, model):
    def update(session, run):
        session.bulk_update_mappings(model, [{"id": 404, "version": 1, "copies": run}])

    assert count_runs(update) == 2
    assert "StaleDataError" in world.letters()["a"][1]


@pytest.mark.parametrize("contended", [1, 2])
def test_a_row_that_keeps_changing_is_a_conflict(count_runs, world, contended):
    def update(session, run):
        for stock in session.query(Stock).all():
            stock.copies += 1
        if run < 5:
            world.execute("UPDATE stock SET version = version + 1 WHERE id = %s", contended)

    assert (count_runs(update), world.letters()) == (5, {})


def test_a_handler_gets_to_see_that_its_row_has_just_gone(count_runs, world):
    def update(session, _run):
        if stock := session.get(PlainStock, 1):
            stock.copies += 1
        world.execute("DELETE FROM stock")

    assert (count_runs(update), world.letters()) == (2, {})

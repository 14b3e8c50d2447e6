"""A handler gives up on a query. The server stops it too, and that is no outage."""
from harness import Gate, eventually, expect, finish, require, scenario
from harness.callbacks import Callback
from harness.unpolled import create
from harness.world import World

RUNNERS = ["asyncio", "asyncio-pool", "sqlalchemy-async", "asyncpg",
           "node", "kysely", "drizzle", "prisma"]
SPARES = 4


@scenario(only=RUNNERS, quick=True, any_edition=True)
def test_a_cancelled_query_frees_its_claim_and_costs_no_other_connection(world: World) -> None:
    def give_up(attempt: Callback) -> None:
        attempt.sql("CALL public.hang()", timeout=0.5)

    gate, names = Gate(), [f"healthy {number}" for number in range(SPARES)]
    runner = create(world, {"slow": give_up} | dict.fromkeys(names, gate))
    calls = [runner.handle(name) for name in names]
    gate.wait_for(SPARES)
    gate.open()
    finish(calls)
    before = set(world.backends())

    runner.handle("slow").wait()  # The failure cannot be stored while the query has the claim.
    expect((world.letters(), world.effects()), ({"slow": "retrying"}, names))
    eventually(lambda: world.backends("wait_event = 'PgSleep'"), [])
    require(len(before - set(world.backends())) <= 1, "idle connections were replaced")
    expect(runner.logged("dropped a database connection"), [])

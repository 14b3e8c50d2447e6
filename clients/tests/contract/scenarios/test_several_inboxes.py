"""A second inbox, which is empty, never takes the place of the first one unasked."""
from harness import StepFailed, expect, require, scenario
from harness.callbacks import Callback
from harness.world import World

CONTENT = {"body": "", "headers": {}, "redelivered": False}


def install_second(world: World, path: str = 'public, second, "In box"') -> None:
    world.sql("CREATE SCHEMA second; SET search_path = second")
    world.sql((world.server.directory / "install.sql").read_text())
    world.sql("SELECT idem_grant('app', 'consumer'); RESET search_path")
    world.sql(f"ALTER ROLE app SET search_path = {path}")


def require_refusal(error: str) -> None:
    require(all(part in error.lower() for part in ("inboxes", "in box", "second", "schema")),
            f"an unclear error: {error}")


def records(world: World) -> list[list[str]]:
    return [world.column(f"SELECT message_id::text FROM {schema}.idem_inbox")
            for schema in ('"In box"', "second")]


@scenario(edition="portable", any_runtime=True)
def test_the_option_chooses_among_inboxes(world: World) -> None:
    install_second(world)
    require("third" in world.create(schema="third").start().error(), "the error does not help")
    for schema in ("In box", "second"):
        world.start(schema=schema).handle(f"for {schema}").wait()
    expect(records(world), [["for In box"], ["for second"]])


@scenario(quick=True, edition="portable", any_runtime=True, since="3.1")
def test_a_runner_takes_the_only_inbox_or_refuses_to_start(world: World) -> None:
    running = world.start()
    install_second(world, "public, second")
    later = world.launch(publish=True)
    for options in ({}, {"relay": True}):
        later.create(**options).wait()
        require_refusal(later.start().error())
    later.create().wait()
    require_refusal(later.try_once("a").error())
    running.handle("a").wait()
    expect((records(world), later.tried()), ([["a"], []], []))


@scenario(edition="portable", adapters=True, any_runtime=True, since="3.1")
def test_a_request_sends_to_the_only_inbox_or_is_refused(world: World) -> None:
    errors: list[str] = []

    def request(tx: Callback) -> None:
        try:
            tx.send(b"sent", sender="orders")
        except StepFailed as failure:
            errors.append(failure.error)

    install_second(world)
    world.create().transaction(request).wait()
    require_refusal("".join(errors))
    world.create(schema="In box").transaction(request).wait()
    expect((world.unsent("destination"), world.column("SELECT id FROM second.idem_outbox")),
           ({"sent": "out"}, []))


@scenario(only=["python", "node"], edition="portable", any_runtime=True, since="3.1")
def test_an_own_loop_takes_the_only_inbox_on_its_search_path(world: World) -> None:
    """It searches no other schema, so each tenant's search path may have an inbox of its own."""
    install_second(world)
    require_refusal(world.create().call("process", id="a", on_path=True, **CONTENT).error())
    world.sql("ALTER ROLE app SET search_path = public, second")
    expect(world.create().call("process", id="b", on_path=True, **CONTENT).wait(), "ack")
    expect(records(world), [[], ["b"]])

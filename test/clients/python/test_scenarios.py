"""Runs scenarios.json, whose format scenarios.sql describes."""
import contextlib
import json
import uuid
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from drivers import resolved
from idem_inbox import Message, Position, UsageError

SCENARIOS = [each for each in json.loads(Path(__file__).parents[1].joinpath("scenarios.json")
                                         .read_bytes()) if "python" in each.get("only", ["python"])]


def to_message(spec):
    if "stream" in spec:
        message = Position(spec["stream"], spec["position"], spec["after"], spec["body"])
    elif isinstance(given := spec["id"], dict):
        message = Message(uuid.UUID(given["uuid"]) if "uuid" in given
                          else bytes.fromhex(given["hex"]), spec["body"])
    else:
        message = Message(given, spec["body"])
    message.work = spec.get("work", [])
    return message


def call(driver, world, step, published):
    async def publish(outgoing):
        if step.get("publish") == "fails":
            raise ConnectionError("the broker is down")
        published.append(outgoing.body.decode())

    async def work(tx, message, execute):
        await resolved(execute("INSERT INTO effect VALUES (%s)", message.body))
        for item in message.work:
            if item == "throw":
                raise ValueError("planned failure")
            if item == "send":
                await resolved(inbox.send(tx, message, "out", message.body))
            elif item.startswith("swallow "):
                with contextlib.suppress(Exception):
                    await resolved(execute(item.removeprefix("swallow ")))
            else:
                await resolved(execute(world.expand(item)))

    async def was_done(_message):
        return step["was_done"]

    handler = driver.callback(lambda tx, message: work(
        tx, message, lambda *statement: driver.execute(tx, *statement)))
    if step.get("enclosed"):
        with driver.enclosed(world.consumer) as inbox:
            return [driver.run(inbox.process(to_message(step["process"]), handler))]

    inbox = driver.inbox(world.consumer, publish=driver.callback(publish),
                         max_wait=step["max_wait"] / 1000 if "max_wait" in step else None)
    if "batch" in step:
        results = driver.run(inbox.process_batch(map(to_message, step["batch"]), handler))
    elif "act" in step:
        results = [driver.run(inbox.act(
            to_message(step["act"]),
            driver.callback(lambda message: work(None, message, world.execute)),
            was_done=driver.callback(was_done) if "was_done" in step else None))]
    else:
        results = [driver.run(inbox.process(to_message(step["process"]), handler))]
    print(results)
    return [f"{result.verdict} {'error' if result.error else result.outcome}" for result in results]


@pytest.mark.parametrize("scenario", SCENARIOS, ids=lambda scenario: scenario["name"])
def test_scenario(driver, world, scenario):
    published = []
    with ThreadPoolExecutor() as background:
        for step in scenario["steps"]:
            if "other" in step:
                world.execute(step["other"])
                continue
            meanwhile = "meanwhile" in step and background.submit(world.execute, step["meanwhile"])
            try:
                verdicts = call(driver, world, step, published)
            except UsageError:
                verdicts = ["refused"]
            assert verdicts == step["expect"]
            if meanwhile:
                meanwhile.result()
    assert (world.effects(), world.dead(), published) == tuple(
        scenario.get(name, []) for name in ("effects", "dead", "published"))

"""Runs scenarios.json, whose format scenarios.sql describes."""
import contextlib
import json
import uuid
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from drivers import resolved
from idem_inbox import InvalidMessage, Message, Position, RetryLater, UsageError

SHARED = Path(__file__).parents[3] / "clients/tests/packages"
SCENARIOS = [each for each in json.loads(SHARED.joinpath("scenarios.json")
                                         .read_bytes()) if "python" in each.get("only", ["python"])]
ERRORS = {"throw": ValueError, "refuse": ConnectionRefusedError, "invalid": InvalidMessage,
          "later": RetryLater, "fails": ConnectionError}


def to_message(spec):
    if "stream" in spec:
        message = Position(spec["stream"], spec["position"], spec["after"], spec["body"])
    elif isinstance(given := spec["id"], dict):
        message = Message(uuid.UUID(given["uuid"]) if "uuid" in given
                          else bytes.fromhex(given["hex"]), spec["body"])
    else:
        message = Message(given, spec["body"])
    message.work = spec.get("work", [])
    message.headers = {name: value if isinstance(value, str) else bytes.fromhex(value["hex"])
                       for name, value in spec.get("headers", {}).items()}
    return message


def recorded(body, headers):
    text = "null" if body is None else body if isinstance(body, str) else body.decode()
    if (value := headers.get("h")) is None:
        return text
    return f"{text}|{value if isinstance(value, str) else value.hex()}"


def call(driver, world, step, published):
    async def publish(outgoing):
        if "publish" in step:
            raise ERRORS[step["publish"]]("planned failure")
        published.append(recorded(outgoing.body, outgoing.headers))

    async def work(tx, message, execute):
        is_retry = "retry" in step
        await resolved(execute("INSERT INTO effect VALUES (%s)",
                               recorded(message.body, message.headers if is_retry else {})))
        for item in step["retry"] if is_retry else message.work:
            if item in ERRORS:
                raise ERRORS[item]("planned failure")
            if item.startswith("send"):
                await resolved(inbox.send(
                    tx, message, "out", None if item == "send null" else message.body,
                    message.headers if item == "send headers" else None))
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

    inbox = driver.inbox(
        world.consumer, publish=driver.callback(publish),
        **{name: step[name] / 1000 for name in ("max_wait", "retry_for") if name in step},
        **{name: step[name] for name in ("attempts", "fingerprint") if name in step})
    if "retry" in step:
        return [str(driver.run(inbox.retry_due(handler)))]
    if "sweep" in step:
        try:
            return [str(driver.run(inbox.sweep(0)))]
        except (ConnectionError, InvalidMessage):
            return ["error"]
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
            if "check" in step:
                assert world.value(step["check"]), step["check"]
                continue
            meanwhile = "meanwhile" in step and background.submit(world.execute, step["meanwhile"])
            try:
                verdicts = call(driver, world, step, published)
            except UsageError:
                verdicts = ["refused"]
            assert verdicts == step["expect"], step
            if meanwhile:
                meanwhile.result()
    assert (world.effects(), world.dead(), published) == tuple(
        scenario.get(name, []) for name in ("effects", "dead", "published"))

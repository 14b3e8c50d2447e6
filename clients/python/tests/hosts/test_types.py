"""What mypy --strict says about the manual's handlers, and about mistakes."""
import ast
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

import idem_inbox
from manual import TOP, example, examples

# Only handlers and finders are checked: an example may leave other names to the reader.
IMPORTS = """
import json
from typing import Any
from psycopg import AsyncConnection, Connection
from sqlalchemy import text
from sqlalchemy.ext.asyncio import AsyncSession
from sqlalchemy.orm import Session
from idem_inbox import Delivered, DeliveredAs, Properties
from idem_inbox.psycopg import Runner
Reservation: Any
RESERVE = text("")
def tenant_of(message: object) -> str: return ""
def prefixed(message: object, name: object) -> str | None: return None
def enter(tx: Connection[Any], tenant: str) -> None: ...
"""
TRANSACTIONS = {"tx": ("Connection[Any]", "AsyncConnection[Any]"),
                "session": ("Session", "AsyncSession"), "connection": ("Any", "Any")}
MISTAKES = """
from typing import Any
from idem_inbox import Delivered, DeliveredAs, kafka, rabbitmq
def on_bytes(tx: Any, message: Delivered) -> None: ...
def on_text(tx: Any, message: DeliveredAs[str]) -> None: ...
def on_record(tx: Any, message: DeliveredAs[bytes | None]) -> None:
    message.body.decode()  # error
async def main() -> None:
    rabbitmq.consume("", "", on_bytes, slots=1, exchange="", mandatory=False, reread=1)
    rabbitmq.consume("", "", on_bytes, slot=1)  # error
    rabbitmq.consume("", "", on_text)  # error
    rabbitmq.consume_all("", {"": on_bytes}, exchnage="")  # error
    rabbitmq.relay("", "", slots=1)  # error
    await rabbitmq.consume_async("", "", on_bytes, slot=1)  # error
    await rabbitmq.consume_all_async("", {"": on_bytes}, slot=1)  # error
    await rabbitmq.relay_async("", "", grase=1)  # error
    kafka.consume({}, "", on_record, refuse_old_records=True)
    kafka.consume({}, "", on_bytes)  # error
    kafka.consume({}, "", on_record, exchange="")  # error
    kafka.relay({}, "", grase=1)  # error
    await kafka.consume_async({}, "", on_record, slot=1)  # error
    await kafka.relay_async({}, "", grase=1)  # error
"""
VALUES = """
from typing import Any
from idem_inbox import Effect, Message, Outgoing
from idem_inbox.psycopg import AsyncInbox, Inbox, Relay
def checks(message: Message | Outgoing) -> None: ...
def returns(message: Message | Outgoing) -> bool: return False
async def checks_later(message: Message | Outgoing) -> None: ...
async def returns_later(message: Message | Outgoing) -> bool: return False
def ignores(tx: Any, message: Message) -> None: ...
def takes(tx: Any, message: Message, value: bool) -> None: ...
async def main(inbox: Inbox, async_inbox: AsyncInbox, message: Message) -> None:
    Relay("", "", publish=checks, effects={"a": checks, "b": Effect(checks_later)})
    Relay("", "", publish=returns)  # error
    Relay("", "", effects={"a": returns})  # error
    Effect(returns_later)  # error
    inbox.act(message, checks, on_done=ignores)
    inbox.act(message, returns, on_done=takes)
    inbox.act(message, returns, on_done=ignores)  # error
    inbox.act(message, returns)  # error
    await async_inbox.act(message, checks_later)
    await async_inbox.act(message, returns_later)  # error
"""
SESSIONS = """
from sqlalchemy.ext.asyncio import AsyncSession, async_sessionmaker
from sqlalchemy.orm import Session, sessionmaker
from idem_inbox import Message
from idem_inbox.sqlalchemy import AsyncInbox, AsyncRunner, Inbox, Runner
class Model(Session): ...
class AsyncModel(AsyncSession): ...
def reserve(session: Model, message: Message) -> None: ...
async def reserve_async(session: AsyncModel, message: Message) -> None: ...
def start_all(runners: list[Runner], others: list[AsyncRunner]) -> None: ...
async def main(message: Message, plain_inbox: Inbox[Session]) -> None:
    Runner(sessionmaker(class_=Model), "", reserve)
    AsyncRunner(async_sessionmaker(class_=AsyncModel), "", reserve_async)
    Inbox(sessionmaker(class_=Model), "").process(message, reserve)
    await AsyncInbox(async_sessionmaker(class_=AsyncModel), "").process(message, reserve_async)
    plain, async_plain = sessionmaker(), async_sessionmaker()
    Runner(plain, "", reserve)  # error
    AsyncRunner(async_plain, "", reserve_async)  # error
    plain_inbox.process(message, reserve)  # error
    runners = [Runner(sessionmaker(class_=Model), "", reserve)]
    others = [AsyncRunner(async_sessionmaker(class_=AsyncModel), "", reserve_async)]
    start_all(runners, others)
"""


def annotated(page):
    """Yields the page's handlers, with the annotations that the manual recommends, and finders."""
    for code in examples(page, "python"):
        message = "DeliveredAs[bytes | None]" if page.name == "kafka.md" else "Delivered"
        for node in ast.walk(ast.parse(code)):
            if isinstance(node, ast.keyword) and node.arg in ("find_id", "find_key"):
                yield f'Runner("", "", print, {ast.unparse(node)})'
            elif (isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)
                  and [each.arg for each in node.args.args[1:]] == ["message"]):
                first, second = node.args.args
                is_async = isinstance(node, ast.AsyncFunctionDef)
                first.annotation = first.annotation or ast.Name(TRANSACTIONS[first.arg][is_async])
                second.annotation = second.annotation or ast.Name(message)
                node.name, node.returns = "_", ast.Constant(None)
                yield ast.unparse(node)


@pytest.fixture(scope="module")
def checked(tmp_path_factory, require):
    """Runs mypy once. Returns the programs, and each one's errors by line."""
    require("fastapi", "mypy")
    pages = [TOP / "README.md", TOP / "clients/python/README.md"]
    pages += sorted(TOP.glob("docs/**/*.md"))
    handlers = [each for page in pages for each in annotated(page)]
    programs = {
        "handlers": IMPORTS + "\n".join(
            each.replace("def _(", f"def handler_{n}(") for n, each in enumerate(handlers)),
        "mistakes": MISTAKES,
        "sessions": SESSIONS,
        "values": VALUES,
        "site_on_fastapi": example("docs/packages/fastapi.md", "fastapi").replace(
            "from shop.mail import send_mail", "async def send_mail(mail: object) -> None: ...")}
    folder = tmp_path_factory.mktemp("types")
    for name, text in programs.items():
        (folder / f"{name}.py").write_text(text)
    # On the module path it counts as installed, so it needs its py.typed.
    environment = os.environ | {"PYTHONPATH": str(Path(idem_inbox.__file__).parents[1])}
    run = subprocess.run([sys.executable, "-m", "mypy", "--strict", "--cache-dir=/dev/null", "."],
                         cwd=folder, env=environment, capture_output=True, text=True, timeout=280)
    assert f"checked {len(programs)} source files" in run.stdout, run
    return programs, {
        name: dict(re.findall(rf"^{name}\.py:(\d+): error: (.*)", run.stdout, re.M))
        for name in programs}


def test_the_manuals_handlers_pass(checked):
    programs, errors = checked
    assert programs["handlers"].count("def handler_") >= 10
    assert (errors["handlers"], errors["site_on_fastapi"]) == ({}, {}), programs["handlers"]


@pytest.mark.parametrize("name", ["mistakes", "sessions", "values"])
def test_only_mistakes_are_errors(checked, name):
    programs, errors = checked
    lines = enumerate(programs[name].split("\n"), 1)
    assert list(errors[name]) == [str(n) for n, line in lines if line.endswith("# error")], errors

"""The Spring example loses and doubles nothing when a handler goes wrong or a context starts."""
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest
from databases import Session, register
from manual import example
from programs import JAVA
from settings import HERE, SANDBOX
from waiting import TIMEOUT

PROCESSED, STORED = (1, None), (0, "retrying")


@pytest.mark.parametrize(("mistake", "fate"), [
    ("no mistake", PROCESSED),
    ("checked exception", STORED),
    ("rollback only", STORED),
    ("listener swallows", STORED),
    ("fails after commit", PROCESSED),
])
def test_a_message_and_its_copy_are_processed_once_or_stored(database, mistake, fate):
    register("spring")
    subprocess.run([*JAVA, "SpringMistakes", mistake, mistake], check=True)
    assert database.row("""SELECT (SELECT count(*) FROM reservation),
                                  (SELECT state FROM idem_attention)""") == fate


def test_the_manuals_beans_run_handlers_only_while_all_other_beans_exist(
        create_database: Callable[..., Session], directory: Path) -> None:
    database = create_database(schema="inbox")
    register("billing")
    database.execute("SELECT idem_receive('stored', 'billing', 'Dune')")
    beans = example("docs/sql/spring.md", "spring-beans")
    source = directory / "SpringShop.java"
    source.write_text((HERE / source.name).read_text().replace(
        "// test_spring.py inserts the manual's beans here.", beans))
    subprocess.run(["javac", "-d", SANDBOX / "classes", source], check=True)

    while_destroying = subprocess.check_output([*JAVA, "SpringShop"], text=True, timeout=TIMEOUT)
    assert database.rows("SELECT title FROM reservation ORDER BY 1") == [("Dune",), ("Emma",)]
    assert while_destroying == "closed\n"

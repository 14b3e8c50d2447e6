"""The Spring example loses and doubles nothing when a @Transactional handler goes wrong."""
import subprocess

import pytest
from databases import register
from programs import JAVA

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

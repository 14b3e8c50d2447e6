"""The Spring example loses and doubles nothing when a @Transactional handler goes wrong."""
import subprocess

from lib import SANDBOX, connect, equal, finish, register

PROCESSED, STORED = (1, None), (0, "retrying")
FATES = {
    "no mistake": PROCESSED,
    "checked exception": STORED,
    "rollback only": STORED,
    "listener swallows": STORED,
    "fails after commit": PROCESSED,
}

register("spring")
with open(f"{SANDBOX}/spring.log", "w") as log:
    subprocess.run(["java", "SpringMistakes", *FATES, *FATES], stderr=log, check=True)
database = connect()
for mistake, fate in FATES.items():
    equal(database.execute(
        """SELECT (SELECT count(*) FROM reservation WHERE consumer = 'spring' AND title = %(id)s),
                  (SELECT state FROM idem_attention
                   WHERE consumer = 'spring' AND message_id::text = %(id)s)""",
        {"id": mistake}).fetchone(), fate, mistake)
finish()

"""Two classes, because --parallel starts no more workers than there are classes."""

import sys

from django.db import DatabaseError, connection, transaction
from django.test import TransactionTestCase


def value(sql):
    with connection.cursor() as cursor:
        cursor.execute(sql)
        return cursor.fetchone()[0]


def claim(consumer, *, complete):
    with transaction.atomic():
        outcome = value(f"SELECT inbox.idem_claim('m', '{consumer}')::text")
        if complete and outcome == "claimed":
            value("SELECT inbox.idem_complete()")
        return outcome


class ClaimTest(TransactionTestCase):
    def test_a_worker_has_a_database_of_its_own(self):
        assert value("SELECT current_database()")[-1].isdigit() == ("--parallel=2" in sys.argv)

    def test_a_message_is_claimed_once(self):
        self.addCleanup(value, "SELECT inbox.idem_reset()")
        assert [claim("inventory", complete=True) for _ in range(2)] == ["claimed", "duplicate"]


class GuardTest(TransactionTestCase):
    def test_an_unfinished_claim_cannot_commit(self):
        with self.assertRaisesMessage(DatabaseError, "idem_complete"):
            claim("inventory", complete=False)

    def test_a_misspelled_consumer_is_refused(self):
        with self.assertRaisesMessage(DatabaseError, "inventroy"):
            claim("inventroy", complete=True)

"""A user's tests, run by Django's runner. Each pair fails if a record outlives its test."""
from django.db import IntegrityError, connection, transaction
from django.test import TestCase, TransactionTestCase

from idem_inbox import Message, UsageError
from idem_inbox.django import Inbox, Runner, reset

from .models import Reservation

inbox = Inbox("default", "shop", schema="inbox", pause=0)


def reserve(_connection, message):
    Reservation.objects.create(title=message.body)


class Cases:
    def test_once(self):
        messages = [Message("a", "Dune"), Message("a", "Dune"), Message("b", "Dune")]
        self.assertEqual([inbox.process(message, reserve).outcome for message in messages],
                         ["claimed", "duplicate", None])
        self.assertEqual(inbox.act(Message("c"), lambda _: None).outcome, "claimed")
        self.assertEqual(Reservation.objects.count(), 1)

    test_again = test_once

    def test_try_once(self):
        def handler(tx, message):
            reserve(tx, message)
            message.send("out", message.body)

        runner = Runner("default", "shop", handler)
        Reservation.objects.create(title="Emma")
        with self.assertRaises(IntegrityError):
            runner.try_once(Message("a", "Emma"))
        results = [runner.try_once(Message("a", "Dune")) for _ in range(2)]
        self.assertEqual([(each.outcome, len(each.sent)) for each in results],
                         [("claimed", 1), ("duplicate", 0)])

    def test_the_applications_own_transaction_is_refused(self):
        if hasattr(transaction.Atomic, "_ensure_durability") and isinstance(self, TestCase):
            self.skipTest("before Django 4.1, TestCase turns this check off")
        with transaction.atomic(), self.assertRaises(UsageError):
            inbox.process(Message("a", "Dune"), reserve)

    def test_the_migration_restored_the_search_path(self):
        self.assertIn("shop_reservation", connection.introspection.table_names())


class InTransaction(Cases, TestCase):
    pass


class Committing(Cases, TransactionTestCase):
    def setUp(self):
        self.addCleanup(reset, schema="inbox")

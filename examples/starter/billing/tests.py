from django.db import connection
from django.test import TransactionTestCase

from .models import Invoice
from .tasks import bill


class BillTest(TransactionTestCase):
    def tearDown(self) -> None:
        # Django empties only the tables of its models.
        with connection.cursor() as cursor:
            cursor.execute("DELETE FROM inbox.processed")

    def test_a_copy_has_no_effect(self) -> None:
        bill("order-1", {"amount": 5})
        bill("order-1", {"amount": 5})
        self.assertEqual(Invoice.objects.count(), 1)

    def test_a_failed_message_can_be_repeated(self) -> None:
        with self.assertRaises(KeyError):
            bill("order-1", {})
        bill("order-1", {"amount": 5})
        self.assertEqual(Invoice.objects.count(), 1)

from django.db import connection
from django.test import TransactionTestCase

from .models import Invoice
from .tasks import bill


class BillTest(TransactionTestCase):
    def tearDown(self) -> None:
        # Django empties only the tables of its models.
        with connection.cursor() as cursor:
            cursor.execute("SELECT to_regclass('inbox.processed')")
            is_starter = cursor.fetchone()[0] is not None
            cursor.execute(
                "DELETE FROM inbox.processed" if is_starter else "SELECT inbox.idem_reset()")

    def test_a_copy_has_no_effect(self) -> None:
        bill("order-1", {"amount": 5})
        bill("order-1", {"amount": 5})
        self.assertEqual(Invoice.objects.count(), 1)

    def test_a_failed_message_can_be_repeated(self) -> None:
        with self.assertRaises(KeyError):
            bill("order-1", {})
        bill("order-1", {"amount": 5})
        self.assertEqual(Invoice.objects.count(), 1)

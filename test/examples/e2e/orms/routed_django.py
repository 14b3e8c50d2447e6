"""The Django example with a router that reads from a replica and writes to a second alias."""
import os

from django.db import connections, router, transaction

from example import load

example = load("with_django")


class Router:
    def db_for_read(self, _model, **_hints):
        return "replica"

    def db_for_write(self, _model, **_hints):
        return "another"


def deliver(order):
    return example.process(f"order-{order}", lambda: example.reserve(order))


connections.databases["replica"] = example.DATABASE | {"HOST": os.environ["REPLICA_HOST"]}
router.routers = [Router()]
if example.Reservation.objects.raw("SELECT 0 AS order_id, replica FROM probe")[0].replica:
    print("control: a SELECT goes to the replica")
print("twice:", deliver(11), deliver(11))
with transaction.atomic("another"):
    try:
        first = deliver(12)
    except RuntimeError:
        first = "refused"
    transaction.set_rollback(True, "another")
print("enclosed:", first, deliver(12))

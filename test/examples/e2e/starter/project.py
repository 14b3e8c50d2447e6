"""The settings and the Celery application of a project that has copied examples/starter/billing."""
import os

from celery import Celery
from django.db import connection
from django.db.models.signals import pre_save

SECRET_KEY = "unused"
INSTALLED_APPS = ["billing"]
DATABASES = {alias: {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"]}
             for alias in ("default", "routed")}

app = Celery(broker=os.environ["AMQP_URL"])
app.conf.worker_enable_remote_control = False
app.autodiscover_tasks()


def make_mistake(sender, **_):
    if sender.__name__ == "Invoice" and "MISTAKES" in os.environ:
        with connection.cursor() as cursor:
            cursor.execute("SELECT statement FROM mistake")
            for statement, in cursor.fetchall():
                cursor.execute(statement)


pre_save.connect(make_mistake)

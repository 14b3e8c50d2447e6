"""The examples of docs/clients.md, in a database like that of make try."""
import os
import re
import subprocess
import sys
from pathlib import Path

import pika
import pytest

from callbacks import wait_until

GUIDE = Path(__file__).parents[3].joinpath("docs/clients.md").read_text()
DJANGO = """
import django.conf, django.db.models, django.test, django.urls, os, time
django.conf.settings.configure(DATABASES={"default": {
    "ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"]}},
    ROOT_URLCONF="__main__", MIDDLEWARE=["django.middleware.csrf.CsrfViewMiddleware"])
django.setup()
class Reservation(django.db.models.Model):
    title = django.db.models.TextField(primary_key=True)
    class Meta:
        app_label, db_table = "shop", "reservation"
"""
POST = """
urlpatterns = [django.urls.path("", webhook)]
client = django.test.Client(enforce_csrf_checks=True)
assert client.post("/", "Emma", "text/plain", HTTP_WEBHOOK_ID="1").status_code == 202
while not Reservation.objects.exists():
    time.sleep(0.01)
"""
# Two children, as under Celery's default worker, get the same tasks.
PREFORK = """
import multiprocessing
def work():
    for number in range(20):
        reserve_book.apply([number, "Emma"], throw=True)
    run_due()
children = [multiprocessing.get_context("fork").Process(target=work) for _ in range(2)]
for child in children:
    child.start()
for child in children:
    child.join()
    assert child.exitcode == 0
"""


def example(word):
    [code] = [each for each in re.findall("```python\n(.*?)```", GUIDE, re.S) if word in each]
    return code


@pytest.fixture
def run(inbox_database):
    """Runs a program and returns the titles that it has reserved."""
    inbox_database.execute("DROP SCHEMA public CASCADE; CREATE SCHEMA public; CREATE SCHEMA inbox;"
                           " CREATE EXTENSION idem_inbox SCHEMA inbox;"
                           " CREATE TABLE reservation (title text)")

    def titles():
        return [title for [title] in inbox_database.execute("TABLE reservation ORDER BY 1")]

    def run(program, terminate=False):
        process = subprocess.Popen([sys.executable, "-c", program],
                                   env=os.environ | {"PGDATABASE": inbox_database.info.dbname})
        try:
            if terminate:
                wait_until(titles)
                process.terminate()
            assert process.wait(60) == 0
        finally:
            process.kill()
        return titles()
    return run


def test_rabbitmq(run):
    with pika.BlockingConnection(pika.URLParameters(os.environ["AMQP_URL"])) as connection:
        channel = connection.channel()
        channel.queue_declare("orders", durable=True)
        channel.basic_publish("", "orders", "Emma", pika.BasicProperties(message_id="1"))
    assert run(example("consume("), terminate=True) == ["Emma"]


def test_asyncio(run):
    assert run(example("AsyncRunner"), terminate=True) == ["Emma"]


def test_django(run):
    assert run(DJANGO + example("webhook") + POST) == ["Emma"]


def test_process_and_celery(run):
    assert run(example("install(") + "import celery; app = celery.Celery(broker='memory://')\n"
               + example("reserve_book") + PREFORK) == ["Dune"] + 20 * ["Emma"]

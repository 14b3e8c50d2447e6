"""The manual's recipes with Django's own pool, which keeps the database that it was made for."""
import shutil
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import django
import pytest

from callbacks import wait_until
from manual import example

GUIDE = "docs/packages/python.md"
SETTINGS = """
import os
from shop.settings import *
DATABASES["default"] |= {"NAME": os.environ["PGDATABASE"], "OPTIONS": {"pool": True}}
ALLOWED_HOSTS, ROOT_URLCONF = ["*"], "urls"
"""
URLS = """
import django.urls, shop.views
urlpatterns = [django.urls.path("hook", shop.views.webhook)]
"""
MORE_TESTS = """
import os
from django.db import connection
from django.test import TransactionTestCase
from idem_inbox.django import Inbox, Relay

relay, inbox = Relay("default", "web"), Inbox("default", "orders")

class FlushingTest(TransactionTestCase):
    def test_the_database(self):
        with connection.cursor() as cursor:
            [name] = cursor.execute("SELECT current_database()").fetchone()
        self.assertEqual(name, "test_" + os.environ["PGDATABASE"])
"""
# Each request has read a row, such as its endpoint's secret, and so holds a connection.
BUSY_URLS = """
import threading, django.urls, shop.models, shop.views
together = threading.Barrier(4)

def webhook(request):
    shop.models.Reservation.objects.exists()
    together.wait(60)
    return shop.views.webhook(request)

urlpatterns = [django.urls.path("hook", webhook)]
"""
# The runner is on another alias, and its handler creates the pool of the one that the test uses.
OTHER_ALIAS = """
from idem_inbox import Message
from idem_inbox.django import Runner
from shop.models import Reservation

with Runner("other", "hooks", lambda *_: Reservation.objects.count()) as runner:
    runner.handle(Message("1", ""))
"""
STARTED = """
from shop.views import runner
runner.start()
runner.stop()
"""
EMPTYING_TEST = """
from django.test import TransactionTestCase

class EmptyingTest(TransactionTestCase):
    def test_nothing(self):
        pass
"""
SIZES = """
import django.conf, django.db, pytest
from idem_inbox.django import Runner, UsageError

SLOTS = [(True, 3), ({"timeout": 5}, 3), ({"min_size": 6}, 5), ({"max_size": 8}, 7),
         ({"min_size": 0, "max_size": 2}, 1), ({"min_size": 2, "max_size": None}, 1),
         ({"max_size": 30}, 10), (False, 10), ({}, 10)]
django.conf.settings.configure(DATABASES={"default": {}} | {
    str(pool): {"ENGINE": "django.db.backends.postgresql", "NAME": "absent",
                "OPTIONS": {"pool": pool}} for pool, _ in SLOTS})
for pool, slots in SLOTS:
    assert Runner(str(pool), "hooks", print).slots == slots, pool
with pytest.raises(UsageError, match="at least 5 connections.*has 4"):
    Runner("True", "hooks", print, slots=4)
assert django.db.connections.all(initialized_only=True) == []

for pool, slots in SLOTS:
    made = django.db.connections[str(pool)].pool
    assert slots == (min(10, made.max_size - 1) if made else 10), pool
"""
PERSISTENT = """
import django.conf, pytest
from idem_inbox.django import Runner, UsageError

django.conf.settings.configure(DATABASES={"default": {
    "ENGINE": "django.db.backends.postgresql", "NAME": "absent", "CONN_MAX_AGE": 60,
    "OPTIONS": {"pool": True}}})
with pytest.raises(UsageError, match="persistent connections"):
    Runner("default", "hooks", print).start()
"""


@pytest.fixture
def python(give_up, site):
    if django.VERSION < (5, 1):
        give_up("Django 5.1")

    def run(*arguments):
        subprocess.run([sys.executable, *arguments], cwd=site.folder, env=site.environment,
                       check=True, timeout=120)
    return run


@pytest.fixture
def shop(python, site):
    shutil.copytree(Path(__file__).parents[1] / "shop", site.folder / "shop", dirs_exist_ok=True)
    site.environment["DJANGO_SETTINGS_MODULE"] = "settings"
    for name, text in {"settings.py": SETTINGS, "urls.py": URLS,
                       "shop/mail.py": "send_mail = print",
                       "shop/views.py": example(GUIDE, "django-views"),
                       "shop/tests.py": example(GUIDE, "django-tests") + MORE_TESTS}.items():
        site.write(name, text)
    site.database.execute("DROP SCHEMA public CASCADE; CREATE SCHEMA public")
    python("-m", "django", "migrate")


def test_the_tests_leave_the_real_database_alone(python, shop, site):
    site.database.execute("INSERT INTO shop_reservation VALUES ('Dune')")
    python("-m", "django", "test", "--noinput", "shop.tests")
    assert site.database.execute("TABLE shop_reservation").fetchall() == [("Dune",)]


@pytest.mark.parametrize("start", [STARTED, OTHER_ALIAS], ids=["own alias", "other alias"])
def test_tests_that_would_run_in_the_real_database_stop(python, shop, site, capfd, start):
    site.database.execute("INSERT INTO shop_reservation VALUES ('Dune')")
    site.write("settings.py", SETTINGS + 'DATABASES["other"] = dict(DATABASES["default"])')
    site.write("shop/tests.py", start + EMPTYING_TEST)
    try:
        with pytest.raises(subprocess.CalledProcessError):
            python("-m", "django", "test", "--noinput", "shop.tests")
    finally:
        site.database.execute(f'DROP DATABASE IF EXISTS "test_{site.database.info.dbname}"')
    assert "no test may import a module that starts a runner" in capfd.readouterr().err
    assert site.database.execute("TABLE shop_reservation").fetchall() == [("Dune",)]


def test_the_manuals_pool_is_enough_for_requests_that_all_hold_a_connection(shop, site):
    site.write("settings.py", SETTINGS + example(GUIDE, "django-pool"))
    site.write("urls.py", BUSY_URLS)
    site.write("wsgi.py", "from django.core.wsgi import get_wsgi_application\n"
               + example(GUIDE, "django-wsgi"))
    site.serve("gunicorn --threads 4 wsgi")
    with ThreadPoolExecutor(4) as threads:
        list(threads.map(site.post_hook, "abcd"))
    wait_until(lambda: site.database.execute("TABLE shop_reservation").rowcount == 4)


def test_the_settings_give_the_size_that_the_pool_will_have(python):
    python("-c", SIZES)


def test_a_pool_that_django_refuses_is_no_outage(python):
    python("-c", PERSISTENT)

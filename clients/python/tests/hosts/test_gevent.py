"""Which programs may run consume() and relay() under gevent."""
import subprocess
import sys

# The URL is checked inside the event loop, so that error shows that the loop was allowed.
PROGRAM = """
import gevent.monkey; gevent.monkey.patch_all()
import os, threading, django.conf
from idem_inbox.django import Relay, Runner
from idem_inbox.rabbitmq import consume_all, relay

def is_refused(call, *arguments):
    def run():
        try:
            call("no URL", *arguments)
        except Exception as error:
            errors.append(type(error).__name__)

    errors = []
    run()
    (thread := threading.Thread(target=run)).start()
    thread.join()
    return [{"UsageError": True, "ValueError": False}[each] for each in errors]

django.conf.settings.configure(DATABASES={})
assert is_refused(relay, "web") == [False, False]
django.conf.settings.DATABASES["default"] = {"ENGINE": "django.db.backends.postgresql"}
assert is_refused(relay, "web") == [False, True]
assert is_refused(relay, Relay("default", "web")) == [True, True]
assert is_refused(consume_all, {"queue": Runner("default", "orders", print)}) == [True, True]
os.environ["DJANGO_ALLOW_ASYNC_UNSAFE"] = "true"
assert is_refused(relay, Relay("default", "web")) == [False, False]
"""


def test_only_a_loop_that_would_break_django_is_refused(require):
    require("gevent")
    subprocess.run([sys.executable, "-c", PROGRAM], check=True, timeout=120)

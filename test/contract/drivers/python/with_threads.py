"""with_threads.py ADAPTER: the driver for Python's Runner."""
import json
import os
import queue
import sys
import threading

import protocol

from idem_inbox import Message, UsageError


def on_cursor(tx, statement):
    with tx.cursor() as cursor:
        cursor.execute(statement)


def open_adapter(name, size):
    """Returns the runner's class, its database, and a function that runs a statement."""
    if name == "sqlalchemy":
        from sqlalchemy import create_engine, orm, text

        from idem_inbox.sqlalchemy import Runner
        engine = create_engine("postgresql+psycopg2://", pool_size=size, max_overflow=0)
        return Runner, orm.sessionmaker(engine), lambda tx, statement: tx.execute(text(statement))
    if name.startswith("django"):
        import django
        from django.conf import settings
        options = {}
        if name == "django-pool":
            options = {"pool": {"min_size": 1, "max_size": size}, **protocol.POOLED}
        settings.configure(DATABASES={"default": {
            "ENGINE": "django.db.backends.postgresql", "NAME": "postgres", "OPTIONS": options}})
        django.setup()
        from idem_inbox.django import Runner
        return Runner, "default", on_cursor
    from idem_inbox.psycopg import Runner
    if name == "psycopg-pool":
        from psycopg_pool import ConnectionPool
        pool = ConnectionPool(min_size=1, max_size=size, kwargs=protocol.POOLED, open=True)
        return Runner, pool, on_cursor
    return Runner, "", on_cursor


class Driver:
    def obey(self, tx, message):
        steps, last_error = queue.SimpleQueue(), None
        protocol.announce(message, steps)
        while (step := steps.get())["do"] != "return":
            if step["do"] == "raise":
                raise protocol.error_of(step, last_error)
            last_error = self.answer(step, tx, message)

    def answer(self, request, tx=None, message=None):
        try:
            protocol.reply(request, self.perform(request, tx, message))
        except Exception as error:
            protocol.reply_error(request, error)
            return error

    def perform(self, request, tx, message):
        match request["do"]:
            case "create":
                kind, database, self.execute = open_adapter(
                    sys.argv[1], request["pool"].get("size", protocol.POOL_SIZE))
                publish = (lambda sent: self.obey(None, sent)) if request["publishes"] else None
                self.runner = kind(database, request["consumer"], self.obey, publish=publish,
                                   **request["options"])
            case "start" | "stop" as method:
                getattr(self.runner, method)()
            case "handle" | "receive" as method:
                getattr(self.runner, method)(protocol.message_of(request))
            case "slots":
                return self.runner.slots
            case "sql":
                self.execute(tx, request["statement"])
            case "send":
                return self.runner.send(tx, message, "out", protocol.body_of(request),
                                        request["headers"])
            case "fork":
                return self.call_in_child(request["method"])
            case unknown:
                raise NotImplementedError(unknown)

    def call_in_child(self, method):
        if child := os.fork():
            status = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
            return {0: "returned", 1: "refused"}.get(status, "failed")
        arguments = [Message("child")] if method in ("handle", "receive") else []
        try:
            getattr(self.runner, method)(*arguments)
        except BaseException as error:
            os._exit(1 if isinstance(error, UsageError) else 2)
        os._exit(0)


driver = Driver()
for request in map(json.loads, sys.stdin):
    if "key" in request:
        protocol.mailboxes[request["key"]].put(request)
    else:
        threading.Thread(target=driver.answer, args=[request]).start()
os._exit(0)

"""with_threads.py ADAPTER: the driver for Python's Runner."""
import json
import os
import queue
import sys
import threading
from contextlib import contextmanager
from functools import partial

import protocol

from idem_inbox import Message, UsageError


def on_cursor(tx, statement):
    with tx.cursor() as cursor:
        cursor.execute(statement)


def open_adapter(name, size):
    """Returns the adapter's module, its database, and a function that runs a statement."""
    if name == "sqlalchemy":
        from sqlalchemy import create_engine, orm, text

        import idem_inbox.sqlalchemy as module
        engine = create_engine("postgresql+psycopg2://", pool_size=size, max_overflow=0)
        return module, orm.sessionmaker(engine), lambda tx, statement: tx.execute(text(statement))
    if name.startswith("django"):
        import django
        from django.conf import settings
        options = {}
        if name == "django-pool":
            options = {"pool": {"min_size": 1, "max_size": size}, **protocol.POOLED}
        database = {"ENGINE": "django.db.backends.postgresql", "NAME": "postgres"}
        if not settings.configured:
            settings.configure(DATABASES={"default": database | {"OPTIONS": options}})
        django.setup()
        import idem_inbox.django as module
        return module, "default", on_cursor
    import idem_inbox.psycopg as module
    if name == "psycopg-pool":
        from psycopg_pool import ConnectionPool
        pool = ConnectionPool(min_size=1, max_size=size, kwargs=protocol.POOLED, open=True)
        return module, pool, on_cursor
    return module, "", on_cursor


@contextmanager
def transaction(name, database):
    if name == "sqlalchemy":
        with database.begin() as session:
            yield session
    elif name.startswith("django"):
        from django import db
        try:
            with db.transaction.atomic():
                yield db.connection
        finally:
            db.connection.close()
    else:
        with connect() as connection, connection.transaction():
            yield connection


def connect():
    import psycopg
    return psycopg.connect(autocommit=True)


class Driver:
    def handler(self, tx, message):
        self.obey("try", protocol.describe(message), tx, message)

    def new_handler(self):
        return lambda tx, message: self.handler(tx, message)

    def on_outgoing(self, event, outgoing):
        return self.obey(event, protocol.describe(outgoing))

    def obey(self, event, fields, tx=None, message=None):
        steps, last_error = queue.SimpleQueue(), None
        protocol.announce(event, steps, fields)
        while (step := steps.get())["do"] != "return":
            if step["do"] == "raise":
                raise protocol.error_of(step, last_error)
            last_error = self.answer(step, tx, message)
        return protocol.value_of(step)

    def answer(self, request, tx=None, message=None):
        protocol.enter_context(request)
        try:
            protocol.reply(request, self.perform(request, tx, message))
        except Exception as error:
            protocol.reply_error(request, error)
            return error

    def perform(self, request, tx, message):
        match request["do"]:
            case "create":
                self.create(request)
            case "start" | "stop" as method:
                getattr(self.runner, method)(**protocol.start_options(request))
            case "run_due":
                return self.runner.run_due(request["seconds"])
            case "start_rival":
                handler = self.new_handler() if request.get("same_code") else lambda *_: None
                name = request.get("consumer", self.consumer)
                self.module.Runner(self.database, name, handler).start()
            case "start_relay":
                relay = self.module.Relay(self.database, request["sender"], effects=self.effects)
                relay.start()
            case "handle" if "future" in request:
                request["future"].result()
            case "handle" | "receive" as method:
                getattr(self.runner, method)(protocol.message_of(request))
            case "try_once":
                return protocol.describe_try(self.runner.try_once(protocol.message_of(request)))
            case "transaction":
                with transaction(sys.argv[1], self.database) as own:
                    self.obey("transaction", {"call": request["call"]}, own)
            case "process":
                on_path = {"schema": None} if request.get("on_path") else {}
                with self.own_loop(publish=self.publish, **on_path) as self.sender:
                    return self.sender.process(protocol.message_of(request), self.handler).verdict
            case "sweep":
                with self.own_loop(publish=partial(self.on_outgoing, "publish")) as inbox:
                    return inbox.sweep(0)
            case "spoil_commit":
                protocol.spoil_commit(tx)
            case "sql":
                self.execute(tx, request["statement"])
            case "branch":
                threading.Thread(target=self.obey, args=["branch", {}, tx, message]).start()
            case "send" if "sender" in request:
                return self.module.send(tx, request["sender"], schema=self.schema,
                                        **protocol.outgoing_of(request))
            case "send":
                return self.sender.send(tx, message, **protocol.outgoing_of(request))
            case "act":
                with connect() as connection:
                    inbox = self.module.Inbox(connection, request["consumer"], schema=self.schema)
                    return inbox.act(Message(request["id"]),
                                     lambda _: protocol.action_result(request)).outcome
            case "fork":
                return self.call_in_child(request["method"])
            case _:
                return protocol.use_member(self.runner, request)

    def create(self, request):
        self.module, self.database, self.execute = open_adapter(
            sys.argv[1], request["pool"].get("size", protocol.POOL_SIZE))
        name, options = request["consumer"], protocol.options_of(request, self.on_outgoing)
        self.schema, self.effects = options.get("schema"), options.get("effects")
        self.publish = options.get("publish")
        if request.get("relay"):
            self.runner = self.module.Relay(self.database, name, **options)
        else:
            self.runner = self.module.Runner(self.database, name, self.new_handler(), **options)
        self.consumer, self.sender = name, self.runner

    @contextmanager
    def own_loop(self, **options):
        options = {"schema": self.schema or protocol.SCHEMA, "pause": 0} | options
        if self.database:
            yield self.module.Inbox(self.database, self.consumer, **options)
        else:
            with connect() as connection:
                yield self.module.Inbox(connection, self.consumer, **options)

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
        if request["do"] == "handle" and request.get("in_order"):
            request["future"] = driver.runner.submit(protocol.message_of(request))
        threading.Thread(target=driver.answer, args=[request]).start()
os._exit(0)

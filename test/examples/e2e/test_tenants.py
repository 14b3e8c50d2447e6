"""The recipes of docs/packages/tenants.md, on the portable edition and without a superuser."""
import json
import os
import re

import psycopg
import pytest
from databases import administer, connect
from idem_inbox.psycopg import install
from managed import hand_over, request
from manual import example
from programs import PYTHON, cases, dotnet
from settings import TOP, port
from waiting import eventually, wait_until

PAGE = "docs/packages/tenants.md"
TENANTS = ["acme", "globex", "initech"]
COMMANDS = {
    "row-security": [PYTHON, "-u", "program.py"],
    "node": ["node", TOP / "tenants.mjs"],
    "schemas": [PYTHON, "-u", "program.py"],
    "databases": [PYTHON, "-u", "program.py"],
    "dotnet": [*dotnet("TenantHost"), "--urls", f"http://127.0.0.1:{port('HTTP')}"],
}
WITH_DATABASES = {name: COMMANDS[name] for name in ("databases", "dotnet")}

START_RUNNER = """
runner.start()
handle = runner.handle
"""
START_LOOP = """
import json, pathlib
PAUSE = PAUSE_AFTER_ERROR = 1
tenants = Tenants(lambda: json.loads(pathlib.Path("tenants.json").read_text()), lambda event: print(
    f"published {event.headers['tenant']} {event.properties.ordering_key}"))
threading.Thread(target=tenants.serve, args=[threading.Event()]).start()
handle = tenants.handle
"""
PYTHON_SERVER = f"""
import http.server, json
from idem_inbox import Message
class Endpoint(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        given = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        try:
            handle(Message(given["id"], given["body"].encode(), key=given["key"],
                           headers=dict(tenant=given["tenant"])))
            self.send_response(204)
        except Exception as error:
            self.send_response(400 if isinstance(error, InvalidMessage) else 500)
        self.end_headers()
http.server.HTTPServer(("127.0.0.1", {port('HTTP')}), Endpoint).serve_forever()
"""
NODE_SERVER = f"""
import {{ createServer }} from 'node:http';
import {{ json }} from 'node:stream/consumers';
import {{ runner }} from './examples/node/tenants.mjs';
createServer(async (request, response) => {{
  const {{ id, body, tenant, key }} = await json(request);
  await runner.handle({{ id, body, headers: {{ tenant }} }}, {{ key }});
  response.writeHead(204).end();
}}).listen({port('HTTP')}, '127.0.0.1');
"""


class Layout:
    """The tenants' tables as a recipe has them, and a superuser's view of them."""

    def __init__(self, recipe, database):
        self.recipe = recipe
        self.role = hand_over(database)
        self.has_databases = recipe in WITH_DATABASES
        self.databases = dict.fromkeys(TENANTS, database.info.dbname)
        with connect(user=self.role) as owner:
            install(owner, "inbox")
            owner.execute("SELECT inbox.idem_setup('{billing, web}')")
            if recipe == "schemas":
                for tenant in TENANTS:
                    owner.execute(example(PAGE, "schema").replace("acme", tenant))
            else:
                owner.execute(example(PAGE, "database" if self.has_databases else "shared-tables"))
        if self.has_databases:
            for tenant in TENANTS:
                self.databases[tenant] = f"tenant_{tenant}"
                database.execute(f"CREATE DATABASE tenant_{tenant} OWNER {self.role}"
                                 f" TEMPLATE {database.info.dbname}")

    def ask(self, tenant, statement):
        with connect(dbname=self.databases[tenant]) as session:
            session.execute(f"SET search_path = tenant_{tenant}, public, inbox")
            cursor = session.execute(statement)
            return sorted(value for value, in cursor) if cursor.description else None

    def items(self):
        is_shared = self.recipe in ("row-security", "node")
        return {tenant: self.ask(tenant, "SELECT item FROM invoice"
                                 + is_shared * f" WHERE tenant = '{tenant}'") for tenant in TENANTS}

    def refuse(self, item):
        for tenant in TENANTS:
            self.ask(tenant, "ALTER TABLE invoice DROP CONSTRAINT IF EXISTS refusal,"
                             f" ADD CONSTRAINT refusal CHECK (item <> '{item}')")

    def age(self, interval):
        for name in set(self.databases.values()):
            with connect(dbname=name) as session:
                session.execute("SELECT inbox.idem_age(%s)", [interval])


class Program:
    def __init__(self, layout, daemons):
        self._layout, self._daemons = layout, daemons
        if layout.recipe == "node":
            (TOP / "tenants.mjs").write_text(NODE_SERVER)
        elif layout.recipe == "databases":
            (daemons.directory / "program.py").write_text(
                (TOP / "examples/python/tenants.py").read_text() + START_LOOP + PYTHON_SERVER)
        elif layout.recipe != "dotnet":
            (daemons.directory / "program.py").write_text(
                example(PAGE, "handler") + example(PAGE, layout.recipe) + START_RUNNER
                + PYTHON_SERVER)
        self.configure(TENANTS)
        self.restart()

    def configure(self, tenants):
        """Replaces the list of tenants, which a program with a database for each keeps reading."""
        name, settings = "tenants.json", {tenant: f"dbname=tenant_{tenant}" for tenant in tenants}
        if self._layout.recipe == "dotnet":
            server = f"{os.environ['NPGSQL']};Username={self._layout.role}"
            name, settings = "appsettings.json", {"Tenants": {
                tenant: f"{server};Database=tenant_{tenant}" for tenant in tenants}}
        draft = self._daemons.directory / "draft.json"
        draft.write_text(json.dumps(settings))
        draft.replace(draft.with_name(name))

    def restart(self):
        self._daemons.close()
        self._daemons.start("program", COMMANDS[self._layout.recipe], port("HTTP"),
                            env=dict(os.environ, PGUSER=self._layout.role))

    def post(self, tenant, id, item, key=None):
        delivery = json.dumps({"tenant": tenant, "id": id, "body": item, "key": key})
        return request("POST", "/", delivery, {"Content-Type": "application/json"})

    def deliver(self, *message, **options):
        """Tries again as a sender does, because a busy machine can exceed the time limit."""
        wait_until(lambda: self.post(*message, **options) == 204, f"{message} is accepted")

    def log(self):
        return (self._daemons.directory / "program.log").read_text()

    def expect(self, **items):
        """Each item has one row and one charge, with an idempotency key of its own."""
        expected = {tenant: items.get(tenant, []) for tenant in TENANTS}

        def charges():
            return sorted(re.findall(r"charged (\w+) (\w+) ([-0-9a-f]{36})", self.log()))

        eventually(self._layout.items, expected)
        eventually(lambda: [charge[:2] for charge in charges()],
                   [(tenant, item) for tenant in TENANTS for item in expected[tenant]])
        assert len({key for _, _, key in charges()}) == len(charges())


@pytest.fixture
def layout(recipe, create_database):
    yield Layout(recipe, create_database(edition=None))
    for tenant in TENANTS:
        administer(f"DROP DATABASE IF EXISTS tenant_{tenant} (FORCE)")


@pytest.fixture
def program(layout, daemons):
    return Program(layout, daemons)


def is_visited(tenant, meanwhile):
    """Whether its database gets a connection while another tenant's gets ten."""
    def count_sessions(name):
        with connect() as session:
            return session.value("SELECT sessions FROM pg_stat_database"
                                 f" WHERE datname = 'tenant_{name}'")

    before, others = count_sessions(tenant), count_sessions(meanwhile)
    wait_until(lambda: count_sessions(meanwhile) >= others + 10, f"{meanwhile} is visited")
    return count_sessions(tenant) > before


def load(*names):
    """Runs those Python blocks in this process, and returns what they define."""
    defined = {}
    exec("".join(example(PAGE, name) for name in names), defined)
    return defined


@pytest.mark.parametrize("recipe", cases(COMMANDS))
def test_each_tenants_message_takes_effect_once(layout, program):
    layout.refuse("late")
    for tenant in 2 * TENANTS:
        program.deliver(tenant, "1", "book")
    for tenant in TENANTS[:2]:
        program.deliver(tenant, "2", "late", key="customer")
    # A failed message holds back only its own tenant's message key.
    for tenant in TENANTS:
        program.deliver(tenant, "3", "pen", key="customer")
    program.deliver("initech", "4", "late")
    program.expect(acme=["book"], globex=["book"], initech=["book", "pen"])

    layout.refuse("nothing")
    layout.age("11 min")
    program.expect(**dict.fromkeys(TENANTS, ["book", "late", "pen"]))

    # Neither a missing id nor a bad tenant may become part of an id.
    for item in ("first", "second"):
        program.deliver("acme", None, item)
    for tenant in (None, "", "ACME", "acme/1", "acme\n", "acme, public", 41 * "a"):
        assert program.post(tenant, "5", "stray") == (400 if layout.has_databases else 204)
    parked = layout.ask("acme", "SELECT message_id::text FROM idem_attention")
    assert [id.partition(":")[0] for id in parked] == ["substitute"] * (
        2 if layout.has_databases else 9)
    program.expect(**dict.fromkeys(TENANTS, ["book", "late", "pen"]))

    def count_records():
        return [len(layout.ask(tenant, f"SELECT state FROM idem_status('{tenant}/1', 'billing')"))
                for tenant in TENANTS]

    assert count_records() == [1, 1, 1]
    layout.age("30 days")
    if not layout.has_databases:
        program.restart()  # instead of waiting a minute for its next maintenance
    eventually(count_records, [0, 0, 0])


@pytest.mark.parametrize("recipe", cases(WITH_DATABASES))
def test_a_database_that_is_down_stops_no_other(layout, program):
    layout.refuse("late")
    for tenant in TENANTS:
        program.deliver(tenant, "1", "late")
    with connect(dbname="tenant_acme") as acme:
        administer("ALTER DATABASE tenant_acme ALLOW_CONNECTIONS false")
        assert program.post("acme", "2", "book") == 500
        wait_until(lambda: "cannot serve the tenant acme" in program.log(), "a visit fails")
        acme.execute("ALTER TABLE invoice DROP CONSTRAINT refusal; SELECT inbox.idem_age('11 min')")
    layout.ask("globex", "ALTER TABLE invoice DROP CONSTRAINT refusal")
    layout.ask("globex", "SELECT idem_age('11 min')")
    eventually(lambda: layout.ask("globex", "SELECT item FROM invoice"), ["late"])

    administer("ALTER DATABASE tenant_acme ALLOW_CONNECTIONS true")
    program.expect(acme=["late"], globex=["late"])
    # Between its visits, a tenant has no connection.
    eventually(lambda: layout.ask("acme", "SELECT count(*) FROM pg_stat_activity"
                                          " WHERE datname = 'tenant_globex'"), [0])


@pytest.mark.parametrize("recipe", ["row-security"])
def test_the_policy_binds_the_owner_and_needs_a_tenant(layout):
    recipe = load("handler", "request", "row-security")
    with connect(user=layout.role) as owner, connect() as superuser:
        assert [each.value(example(PAGE, "check")) for each in (owner, superuser)] == [True, False]
        for tenant in TENANTS:
            recipe["place_order"](owner, tenant, "customer", "book")
        with pytest.raises(psycopg.errors.RaiseException, match="no tenant is set"):
            owner.execute("UPDATE invoice SET item = 'lost'")
        with owner.transaction():
            recipe["enter"](owner, "acme")
            owner.execute("UPDATE invoice SET item = 'pen'")
    assert layout.items() == {"acme": ["pen"], "globex": ["book"], "initech": ["book"]}


@pytest.mark.parametrize("recipe", ["schemas"])
def test_a_tenant_without_a_schema_waits_for_it(layout, program):
    with connect(user=layout.role) as owner:
        owner.execute("DROP SCHEMA tenant_acme CASCADE; CREATE TABLE public.invoice (item text)")
        program.deliver("acme", "1", "book")
        owner.execute(example(PAGE, "schema"))
        layout.age("11 min")
        program.expect(acme=["book"])
        assert owner.rows("TABLE public.invoice") == []


@pytest.mark.parametrize("recipe", cases(WITH_DATABASES))
def test_each_database_publishes_what_its_requests_sent(layout, program):
    recipe = load("handler", "request")
    recipe["enter"] = lambda connection, tenant: None  # the connection belongs to the tenant
    for tenant in TENANTS:
        with connect(user=layout.role, dbname=layout.databases[tenant]) as connection:
            recipe["place_order"](connection, tenant, "customer", "book")
    eventually(lambda: sorted(re.findall(r"published (\w+) (\w+/customer)", program.log())),
               [(tenant, f"{tenant}/customer") for tenant in TENANTS])


@pytest.mark.parametrize("recipe", cases(WITH_DATABASES))
def test_tenants_are_removed_and_added_while_the_loop_runs(layout, program):
    layout.refuse("late")
    for tenant in TENANTS:
        program.deliver(tenant, "1", "late")
    program.configure(TENANTS[1:])
    # A tenant that this process does not know may be a new one, so its sender must try again.
    eventually(lambda: program.post("acme", "1", "late"), 500)
    wait_until(lambda: not is_visited("acme", meanwhile="globex"), "the visits end")
    layout.refuse("nothing")
    layout.age("11 min")
    program.expect(globex=["late"], initech=["late"])

    program.configure(TENANTS)
    program.expect(**dict.fromkeys(TENANTS, ["late"]))
    program.deliver("acme", "2", "book")
    program.expect(acme=["book", "late"], globex=["late"], initech=["late"])


@pytest.mark.parametrize("recipe", ["databases"])
def test_the_loop_outlasts_a_list_of_tenants_that_cannot_be_read(layout, program, daemons):
    layout.refuse("late")
    program.deliver("acme", "1", "late")
    (daemons.directory / "tenants.json").unlink()
    wait_until(lambda: "cannot list the tenants" in program.log(), "the loop notices")
    assert program.post("acme", "2", "book") == 500
    layout.refuse("nothing")
    program.configure(TENANTS)
    layout.age("11 min")
    program.expect(acme=["late"])

"""Follows each language's page on all three forms. applications.py builds the pages' blocks."""
import os
import re
import subprocess
from contextlib import closing

import applications
import pytest
from databases import administer, connect
from guides import PRODUCTION, form_sql
from managed import hand_over
from manual import example
from programs import needs_dotnet
from settings import EDITION, IN_SID, SANDBOX, TOP
from tls_proxy import make_certificate
from waiting import TIMEOUT, wait_until

PAGES = ["python", "node", "csharp", "go", "java", "rust", "ruby"]
HEADINGS = ["Processing a message", "Rules", "The migration", "Removing old records", "A test",
            "Connections"]
TRANSACTION_RULES = ["after the outermost commit", "after P0002", "Read the outcome", "Query only"]
WORK_RULES = ["Let errors propagate", "Neither write nor send after the commit"]

# Only Debian sid has pgx v5, sqlx and Rails 7, and its root has nothing from npm or NuGet.
APPLICATIONS = ["go", "rust", "ruby"] if IN_SID else [
    "psycopg", "django", "node", "java", pytest.param("csharp", marks=needs_dotnet)]


@pytest.mark.parametrize("page", [*PAGES, "plpgsql"])
def test_a_page_has_the_common_headings_and_rules_in_order(page):
    """On the page for PL/pgSQL, the handler is one statement, which cannot end its transaction."""
    text = (TOP / f"docs/sql/{page}.md").read_text()
    assert page not in PAGES or re.findall(r"(?m)^## (.*)", text) == HEADINGS
    rules = text.partition("\n## Rules\n")[2]
    positions = list(map(rules.index, TRANSACTION_RULES * (page in PAGES) + WORK_RULES))
    assert positions == sorted(positions)
    assert "(message-ids.md#uuids)" in text


@pytest.mark.parametrize("page", PAGES)
def test_a_newcomer_reads_at_most_2500_words_for_any_library(page):
    """That is the README, production.md, and the page's introduction, one section and rules."""
    text = (TOP / f"docs/sql/{page}.md").read_text().partition("\n## The migration")[0]
    code, rules = text.split("\n## Rules\n")
    introduction, *sections = code.split("\n### ")
    if page == "csharp":  # EF Core needs Dapper's file too.
        sections[1] += example("docs/sql/csharp.md", "once")
    elif page not in ("python", "node"):  # Its sections build on each other.
        sections = [" ".join(sections)]
    common = [(TOP / "README.md").read_text(), (TOP / PRODUCTION).read_text(), introduction, rules]
    assert max(len(" ".join([*common, section]).split()) for section in sections) <= 2500


def test_the_starters_grants_are_those_in_its_header():
    header = re.findall(r"(?m)^-- +(GRANT .*)", (TOP / "examples/starter/inbox.sql").read_text())
    assert example(PRODUCTION, "grant-starter").splitlines() == header


class Shop:
    """A database whose owner is no superuser, and whose application logs in as another role."""

    def __init__(self, database, form, directory, certificate):
        self.database, self.form, self.directory = database, form, directory
        self.certificate = certificate
        self.owner = hand_over(database)
        self.app = f"{self.owner}_app"
        self.sql = form_sql(form)
        self.installer = "postgres" if form == "extension" else self.owner
        self.execute(self.owner, """
            CREATE TABLE stock AS SELECT 'Dune' AS title, 0 AS reserved;
            CREATE TABLE "Reservation" ("OrderId" int, "Title" text)""")

    def execute(self, role, statements):
        with connect(user=role) as session:
            session.execute(re.sub(r"\bapp\b", self.app, statements))

    def environment(self, role):
        """Each driver must use TLS, as a managed server demands."""
        port, name = os.environ["PGPORT"], self.owner
        tls = f"sslmode=verify-full&sslrootcert={self.certificate}"
        return os.environ | {
            "PGUSER": role, "PGHOST": "localhost",
            "PGSSLMODE": "verify-full", "PGSSLROOTCERT": str(self.certificate),
            "DATABASE_URL": f"postgres://{role}@localhost:{port}/{name}?{tls}",
            "JDBC_URL": f"jdbc:postgresql://localhost:{port}/{name}?user={role}&{tls}",
            "ConnectionStrings__Shop":
                f"Host=localhost;Port={port};Username={role};Database={name};"
                f"SSL Mode=VerifyFull;Root Certificate={self.certificate}"}

    def run(self, role, command):
        """Returns its output."""
        done = subprocess.run(command, cwd=self.directory, env=self.environment(role), text=True,
                              stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=TIMEOUT)
        assert done.returncode == 0, done.stdout[-4000:]
        return done.stdout

    def admit_the_application(self):
        self.execute("postgres", "CREATE ROLE app LOGIN")
        self.execute(self.app, example(PRODUCTION, "timeouts"))
        self.execute(self.owner, 'GRANT SELECT, INSERT, UPDATE ON stock, "Reservation" TO app')
        grant = "grant-starter" if self.form == "starter" else "application"
        self.execute(self.installer, example(PRODUCTION, grant))

    def has_inbox(self):
        return self.database.value("SELECT to_regnamespace('inbox') IS NOT NULL")

    def effects(self):
        return self.database.row('SELECT reserved, (SELECT count(*) FROM "Reservation") FROM stock')

    def records(self):
        table = "processed" if self.form == "starter" else "idem_inbox"
        return self.database.value(f"SELECT count(*) FROM inbox.{table}")

    def age_the_records(self):
        """On the starter, a job that paused after each batch would outlast the test's wait."""
        self.database.execute("""
            INSERT INTO inbox.processed SELECT 'inventory', n FROM generate_series(1, 40000) n;
            UPDATE inbox.processed SET claimed_at = now() - interval '1 year'
            """ if self.form == "starter" else "SELECT inbox.idem_age('1 year')")


@pytest.fixture(scope="module")
def certificate(server):
    """The server offers TLS with it, for the tests of this file."""
    path = make_certificate(SANDBOX / "pages.pem", "localhost")
    settings = {"ssl_cert_file": path, "ssl_key_file": path.with_suffix(".key"), "ssl": "on"}
    for name, value in settings.items():
        administer(f"ALTER SYSTEM SET {name} = '{value}'")
    administer("SELECT pg_reload_conf()")
    with connect(dbname="postgres") as session:
        wait_until(lambda: session.value("SHOW ssl") == "on", "the server offers TLS")
    yield path
    administer("ALTER SYSTEM RESET ssl")


@pytest.fixture(params=sorted({"starter", "portable", EDITION}))
def shop(request, create_database, directory, certificate):
    with closing(create_database(edition=None)) as database:
        shop = Shop(database, request.param, directory, certificate)
        yield shop
    administer(f"DROP DATABASE IF EXISTS {shop.owner}_test")  # Rails creates it.


@pytest.mark.parametrize("name", APPLICATIONS)
def test_a_page_leads_from_the_migration_to_a_tested_consumer(name, shop, server):
    application = getattr(applications, name)(shop)

    if shop.form == "extension":
        shop.execute("postgres", shop.sql)
    shop.run(shop.owner, application.up)
    if application.down:
        shop.run(shop.owner, application.down)
        assert shop.has_inbox()
        shop.run(shop.owner, application.up)
    shop.admit_the_application()
    application.build()

    for result in "true\n", "false\n":
        assert shop.run(shop.app, application.call) == result or not application.prints_result
        assert (shop.effects(), shop.records()) == ((2, 0), 1)
    if application.other_call:
        shop.database.execute("DELETE FROM inbox.processed" if shop.form == "starter"
                              else "SELECT inbox.idem_reset()")
        for _ in range(2):
            shop.run(shop.app, application.other_call)
            assert (shop.effects(), shop.records()) == ((2, 1), 1)

    # The second run shows that the test needs no clean-up.
    for _ in range(2 if application.test else 0):
        output = shop.run(application.tester or shop.app, application.test)
        assert re.search(application.passed, output)

    if shop.form != "extension":
        shop.age_the_records()
        shop.execute("postgres", "ALTER ROLE app SET log_statement = 'all'")
        earlier = server.log.stat().st_size
        with subprocess.Popen(application.maintain, cwd=shop.directory,
                              env=shop.environment(shop.app)) as job:
            try:
                wait_until(lambda: job.poll() or not shop.records(), "the old records are removed")
            finally:
                job.kill()
        assert shop.records() == 0
        # A pooler that balances reads takes a SELECT outside a transaction for one.
        log = server.log.read_bytes()[earlier:].decode().lower()
        steps = " ".join(re.findall(r"\b(?:begin|commit|idem_maintain)\b", log))
        assert "idem_maintain" in steps
        assert steps.count("idem_maintain") == steps.count("begin idem_maintain")

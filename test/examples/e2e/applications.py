"""Puts each page's blocks where the page says. pages/ has what a reader would add."""
import os
import re
import shlex
import shutil
import subprocess
from collections.abc import Callable
from dataclasses import dataclass

from guides import go_environment
from manual import example
from programs import JAVA, PYTHON, dotnet
from recipes import build_rust
from settings import HERE, SANDBOX, TOP

FORM_PLACEHOLDER = "-- the text of your form's SQL"


@dataclass
class Application:
    """Its command lines. Those of the migration work before build() has run."""

    up: list
    call: list
    maintain: list
    down: list | None = None
    test: list | None = None
    passed: str = ""  # matches the test's output only if the test has run
    tester: str | None = None  # a role, if not the application's
    prints_result: bool = False
    other_call: list | None = None  # adds a Reservation
    build: Callable[[], None] = lambda: None


def blocks_of(page):
    return lambda name: example(f"docs/sql/{page}.md", name)


def save(directory, files):
    for name, text in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(text)


def by_first_line(*blocks):
    """For blocks that begin with their file's name, in a comment."""
    return {block.split()[1]: block for block in blocks}


def psycopg(shop):
    block, alembic = blocks_of("python"), [PYTHON, "-m", "alembic"]
    shop.run(shop.owner, [*alembic, "init", "migrations"])
    shop.run(shop.owner, [*alembic, "revision", "-m", "inbox"])
    [revision] = shop.directory.glob("migrations/versions/*.py")
    settings = (shop.directory / "alembic.ini").read_text()
    save(shop.directory, {
        "alembic.ini": re.sub(r"(?m)^sqlalchemy.url.*", "sqlalchemy.url = postgresql://", settings),
        revision: revision.read_text().partition("def upgrade")[0] + block("alembic"),
        "migrations/versions/inbox.sql": shop.sql,
        "once.py": block("psycopg"),
        "maintenance.py": block("maintenance"),
        "test_once.py": block("test")})
    return Application(
        up=[*alembic, "upgrade", "head"], down=[*alembic, "downgrade", "-1"],
        call=[PYTHON, "-c", "from once import *\n" + block("call")],
        maintain=[PYTHON, "maintenance.py"],
        test=[PYTHON, "-m", "pytest", "--rootdir=.", "test_once.py"], passed="1 passed")


def django(shop):
    block = blocks_of("python")
    save(shop.directory, by_first_line(block("django-migration"), block("django-maintenance")) | {
        "settings.py": (TOP / "test/examples/schema-tools/django_app/settings.py").read_text(),
        "shop/__init__.py": "",
        "shop/migrations/__init__.py": "",
        "shop/migrations/inbox.sql": shop.sql,
        "shop/models.py": (HERE / "pages/models.py.in").read_text(),
        "shop/once.py": block("django")})

    def manage(*arguments):
        return [PYTHON, "-m", "django", *arguments, "--settings=settings"]

    return Application(up=manage("migrate"), down=manage("migrate", "shop", "zero"),
                       call=manage("shell", "-c", block("django-call")),
                       maintain=manage("maintain_inbox"))


def node(shop):
    block, tools = blocks_of("node"), SANDBOX / "node_modules/.bin"
    shop.run(shop.owner, [tools / "node-pg-migrate", "create", "inbox", "-j", "sql"])
    [migration] = shop.directory.glob("migrations/*.sql")
    pool = "import { pool } from './pool.js';\n"
    sources = {
        "once.ts": block("once"),
        "pool.ts": block("pool"),
        "maintenance.ts": block("maintenance"),
        "once.test.ts": block("test"),
        "call.ts": f"{pool}import {{ once }} from './once.js';\n{block('call')}await pool.end();",
        "maintain.ts": f"{pool}import {{ maintainInbox }} from './maintenance.js';\n"
                       "void maintainInbox(pool);"}
    save(shop.directory, sources | {
        "package.json": '{"type": "module"}',
        migration: migration.read_text().replace("Up Migration", f"Up Migration\n{shop.sql}")})
    shop.run(shop.owner, [tools / "tsc", "--strict", "--skipLibCheck", "--types", "node",
                          "--target", "es2022", "--module", "node16", "--outDir", "out", *sources])
    return Application(
        up=[tools / "node-pg-migrate", "up"], down=[tools / "node-pg-migrate", "down"],
        call=["node", "out/call.js"], maintain=["node", "out/maintain.js"],
        test=[tools / "tsx", "--test", "once.test.ts"], passed=r"pass 1\b")


def csharp(shop):
    """pages/csharp/build has compiled it."""
    program = dotnet(f"Pages-{shop.form}")
    program[1] = program[1].with_name("Pages.dll")
    return Application(
        up=[*program, "up"], down=[*program, "down"], call=[*program, "call"],
        other_call=[*program, "context-call"], maintain=[*program, "maintain"],
        test=[*program, "test"], passed="Total: 1, Errors: 0, Failed: 0, Skipped: 0")


def psql(script):
    """Stands in for a tool that Debian lacks."""
    return ["psql", "-Xq", "-v", "ON_ERROR_STOP=1", "-1", "-f", script]


def java(shop):
    block = blocks_of("java")
    sources = {"Once.java": block("once"), "Inventory.java": block("call"),
               "InventoryTest.java": block("test")}
    save(shop.directory, sources | {"up.sql": shop.sql})
    junit = ["junit-jupiter-api", "junit-platform-commons", "opentest4j", "apiguardian-api"]
    jars = [f"/usr/share/java/{name}.jar" for name in junit]
    path = ":".join(["classes", *jars, os.environ["CLASSPATH"]])
    shop.run(shop.owner, ["javac", "-J-XX:TieredStopAtLevel=1", "-cp", path, "-d", "classes",
                          *sources, *HERE.glob("pages/java/*.java")])
    program = [*JAVA, "-cp", path, "Shop"]
    return Application(up=psql("up.sql"), call=[*program, "call"],
                       maintain=[*program, "maintain"], test=[*program, "test"], passed="1 passed")


def go(shop):
    block = blocks_of("go")
    up, down = block("migration").replace(FORM_PLACEHOLDER, shop.sql).split("-- +goose Down")
    save(shop.directory, {
        "up.sql": up, "down.sql": down, "once.go": block("once"),
        "main.go": (HERE / "pages/call.go.in").read_text().replace(
            "// The call goes here.", block("call")),
        "maintenance.go": block("maintenance"), "once_test.go": block("test"),
        "maintain/main.go": (HERE / "pages/maintain.go.in").read_text(),
        "maintain/maintenance.go": block("maintenance")})
    for command in "build -o call .", "test -c -o test .", "build -o maintain/run ./maintain":
        subprocess.run(["go", *command.split()], cwd=shop.directory, env=go_environment(),
                       check=True)
    return Application(up=psql("up.sql"), down=psql("down.sql"), call=["./call"],
                       maintain=["maintain/run"], test=["./test", "-test.v"], passed="--- PASS",
                       prints_result=True)


def rust(shop):
    """The program "migrate" stands in for sqlx-cli, and calls the same library."""
    block, url = blocks_of("rust"), shop.environment(shop.app)["DATABASE_URL"]
    manifest = '[package]\nname = "call"\nedition = "2024"\n'
    manifest += "[profile.dev]\ndebug = false\n[dependencies]\n"
    for line in block("dependencies").splitlines():
        _, _, crate, _, features = shlex.split(line)
        manifest += f'{crate} = {{ version = "*", features = {features.split(",")} }}\n'
    save(shop.directory, {
        "Cargo.toml": manifest,
        "migrations/1_inbox.sql": shop.sql,
        "src/main.rs": (HERE / "pages/migrate.rs.in").read_text()})
    [migrate] = build_rust(shop.directory, "call", url)
    os.rename(migrate, shop.directory / "migrate")

    def build():
        inbox = block("once") + block("maintenance") + block("test")
        save(shop.directory, {
            "src/inbox.rs": inbox,
            "src/main.rs": block("call"),
            "src/bin/maintain.rs": (HERE / "pages/maintain.rs.in").read_text()})
        for program in "call", "maintain":
            build_rust(shop.directory, program, url)

    return Application(
        up=["./migrate"], call=["./call"],
        maintain=["./maintain"],
        test=["bash", "-c", '. "$0" && debian_cargo test --bin call --target-dir "$1"',
              TOP / "test/support/rust.sh", f"{os.environ['IDEM_CCACHE']}/cargo"],
        passed="1 passed", prints_result=True, build=build)


def ruby(shop):
    """Rails builds a database for its tests, so the role that has installed the inbox runs them."""
    block, root = blocks_of("ruby"), shop.directory
    shutil.copytree(TOP / "test/examples/schema-tools/rails_app", root, dirs_exist_ok=True)
    files = by_first_line(*map(block, ["rails-inbox-schema", "rails-migration",
                                       "rails-model", "maintenance", "test"]))
    if shop.form != "portable":
        files["config/initializers/inbox.rb"] += block("rails-hide-extension")
    save(root, files | {
        "db/inbox.sql": shop.sql,
        "app/models/stock.rb": 'class Stock < ActiveRecord::Base; self.table_name = "stock"; end'})
    shop.database.execute(f"ALTER ROLE {shop.owner} CREATEDB")
    rails = ["env", "-u", "DATABASE_URL", "SCHEMA_FORMAT=ruby", "bin/rails"]
    return Application(
        up=[*rails, "db:migrate"], down=[*rails, "db:rollback"],
        call=[*rails, "runner", block("call")], maintain=[*rails, "inbox:maintain"],
        test=[*rails, "test", "test/models"],
        passed="1 runs, 3 assertions, 0 failures, 0 errors", tester=shop.installer,
        build=lambda: shop.run(shop.installer, [*rails, "db:test:prepare"]))

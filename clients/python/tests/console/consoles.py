"""Starts the installed command, and talks to it without a browser."""
import html
import http.client
import os
import re
import subprocess
import time
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import parse_qsl, urlencode, urlsplit

import psycopg
from itsdangerous import URLSafeTimedSerializer

TOP = Path(__file__).resolve().parents[4]
SANDBOX = Path(os.environ["IDEM_SANDBOX"])
DATABASE = "bookstore"
PATIENCE = 120


def connect(database=DATABASE, **options):
    return psycopg.connect(dbname=database, options="-c search_path=public,inbox", **options)


def sql(query, *parameters, database=DATABASE):
    """Runs a query as a superuser, and returns its rows."""
    with connect(database, autocommit=True) as connection:
        cursor = connection.execute(query, parameters or None)
        return cursor.fetchall() if cursor.description is not None else None


def value(query, *parameters):
    (row,) = sql(query, *parameters)
    return row[0]


def add_mismatches(consumer, count, prefix="resent"):
    ids = [f"{prefix}-{number}" for number in range(count)]
    sql("SELECT idem_claim(id, %s, 'first'), idem_complete() FROM unnest(%s::text[]) id",
        consumer, ids)
    sql("""SELECT idem_fail(id, %s, 'the id was reused', 'x', fingerprint => 'second')
           FROM unnest(%s::text[]) id""", consumer, ids)


def psql(database, script):
    subprocess.run(["psql", "-qX", "-v", "ON_ERROR_STOP=1", "-d", database], input=script,
                   text=True, stdout=subprocess.DEVNULL, check=True)


def wait_until(condition):
    deadline = time.monotonic() + PATIENCE
    while not condition():
        assert time.monotonic() < deadline, "timed out"
        time.sleep(0.02)


@dataclass
class Page:
    status: int
    headers: http.client.HTTPMessage
    body: bytes

    @property
    def text(self):
        return " ".join(html.unescape(re.sub("<[^>]*>", "", self.body.decode())).split())

    def field(self, name):
        return html.unescape(re.search(f'name="{name}" value="([^"]*)"', self.body.decode())[1])


class Client:
    def __init__(self, link):
        self.link = link
        self.port = urlsplit(link).port
        self.cookie = ""

    def url(self, path, **query):
        return f"http://127.0.0.1:{self.port}{path}?{urlencode(query)}"

    def request(self, method, path, query, form=None, **headers):
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=PATIENCE)
        headers = {"Cookie": self.cookie, "Content-Type": "application/x-www-form-urlencoded",
                   **headers}
        connection.request(method, f"{path}?{urlencode(query)}", form and urlencode(form), headers)
        response = connection.getresponse()
        self.cookie = response.getheader("Set-Cookie", self.cookie).split(";")[0]
        page = Page(response.status, response.headers, response.read())
        connection.close()
        return page

    def get(self, path, **query):
        return self.request("GET", path, query)

    def log_in(self):
        assert self.get("/", token=self.link.split("token=")[1]).status == 303
        return self

    def csrf(self):
        """Reads the token from the signed cookie, which also works where no page has a form."""
        _, session = URLSafeTimedSerializer("").loads_unsafe(self.cookie.split("=", 1)[1])
        return session["csrf"]

    def follow(self, page):
        """The page to which an answer redirects, if it does."""
        if page.status not in (302, 303):
            return page
        url = urlsplit(page.headers["Location"])
        return self.get(url.path, **dict(parse_qsl(url.query)))

    def post(self, path, form=None, **query):
        return self.request("POST", path, query, {"csrf": self.csrf(), **(form or {})})


def command(libraries="debian"):
    return [SANDBOX / libraries / "bin/idem-inbox", "console"]


class Console:
    """A running console. By default it learns its database from libpq's variables."""

    def __init__(self, libraries, role, *arguments, **environment):
        self.process = subprocess.Popen(
            [*command(libraries), *arguments], stdout=subprocess.PIPE, text=True, cwd=SANDBOX,
            env={**os.environ, "PGDATABASE": DATABASE, "PGUSER": role, **environment})
        self.link = self.process.stdout.readline().split()[-1]

    def client(self):
        return Client(self.link).log_in()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.process.terminate()
        self.process.communicate()

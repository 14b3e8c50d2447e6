"""Makes Python's usual libraries fail in a runner's handler; see services.py."""
import asyncio
import json
import logging
import os
import urllib.request

import aiohttp
import asyncpg
import django.conf
import httpx
import psycopg
import pydantic
import requests
import sqlalchemy
from django.db import models

from idem_inbox import Message
from idem_inbox.psycopg import Runner

django.conf.settings.configure(DATABASES={"default": {
    "ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"]}})
django.setup()
engine = sqlalchemy.create_engine("postgresql://")
purchase = sqlalchemy.Table("purchase", sqlalchemy.MetaData(), autoload_with=engine)
connection = psycopg.connect(autocommit=True)


class Purchase(models.Model):
    id = models.TextField(primary_key=True)
    name = models.TextField()
    copies = models.IntegerField()

    class Meta:
        app_label = "shop"
        db_table = "purchase"


class Order(pydantic.BaseModel):
    name: str
    copies: int


def fail(text):
    raise ValueError(text)


def wrapped(url, seconds):
    try:
        requests.get(url, timeout=seconds).raise_for_status()
    except requests.RequestException as error:
        raise RuntimeError("could not charge") from error


async def with_aiohttp(url, seconds):
    async with aiohttp.ClientSession(raise_for_status=True) as session:
        await session.get(url, timeout=seconds)


async def with_asyncpg(text):
    async with asyncpg.create_pool(min_size=1) as pool:
        await pool.execute(text)


def with_sqlalchemy(**row):
    with engine.begin() as transaction:
        transaction.execute(purchase.insert(), row)


LIBRARIES = {
    "http": {
        "urllib": lambda url, seconds: urllib.request.urlopen(url, timeout=seconds),
        "requests": lambda url, seconds: requests.get(url, timeout=seconds).raise_for_status(),
        "httpx": lambda url, seconds: httpx.get(url, timeout=seconds).raise_for_status(),
        "aiohttp": lambda url, seconds: asyncio.run(with_aiohttp(url, seconds)),
        "requests, wrapped": wrapped,
    },
    "body": {
        "requests, text": lambda url, seconds: fail(requests.get(url, timeout=seconds).text),
        "requests, dict": lambda url, seconds: fail(requests.get(url, timeout=seconds).json()),
    },
    "json": {"json": lambda text: json.loads(text)},
    "model": {
        "pydantic": lambda text: Order(**json.loads(text)),
        "dict": lambda text: (json.loads(text)["name"], int(json.loads(text)["copies"])),
    },
    "insert": {
        "psycopg": lambda **row: connection.execute(
            "INSERT INTO purchase VALUES (%(id)s, %(name)s, %(copies)s)", row),
        "SQLAlchemy": with_sqlalchemy,
        "Django": Purchase.objects.create,
    },
    "query": {
        "psycopg": lambda text: connection.execute(text),
        "asyncpg": lambda text: asyncio.run(with_asyncpg(text)),
    },
    "own": {"handler": fail},
}


def handler(_tx, message):
    library, each = json.loads(message.body)
    LIBRARIES[each["kind"]][library](**each["input"])


logging.disable()
with Runner("", "python", handler) as runner:
    for each in json.loads(os.environ["INPUTS"]):
        for library in LIBRARIES[each["kind"]]:
            runner.handle(Message(f"{library}|{each['id']}", json.dumps([library, each])))

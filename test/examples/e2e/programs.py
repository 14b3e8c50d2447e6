"""The command lines of the examples. Each consumer takes its name as the next argument."""
import os
import sys

import pytest
from settings import EXAMPLES, HAS_DOTNET, SANDBOX

PYTHON = sys.executable
JAVA = ["java", "-Xshare:auto", "-XX:TieredStopAtLevel=1"]

needs_dotnet = pytest.mark.skipif(
    not HAS_DOTNET, reason="NOT tested, because there is no .NET SDK 10")


def dotnet(name):
    return ["dotnet", SANDBOX / f"dotnet/{name}/{name}.dll"]


CONSUMERS = {
    "python": [PYTHON, EXAMPLES / "python/consumer.py"],
    "batch": [PYTHON, EXAMPLES / "python/batch.py"],
    "mail": [PYTHON, EXAMPLES / "bookstore/mail.py"],
    "node": ["node", EXAMPLES / "node/consumer.js"],
    "csharp": dotnet("consumer"),
    "java": [*JAVA, "Consumer"],
    "spring": [*JAVA, "SpringConsumer"],
    "go": [SANDBOX / "go-consumer"],
    "ruby": [EXAMPLES / "ruby/consumer.rb"],
    "php": ["php", EXAMPLES / "php/consumer.php"],
    "dotnet": dotnet("Bookstore"),
    "amqp1": [PYTHON, EXAMPLES / "python/amqp1.py"],
    "redis": [PYTHON, EXAMPLES / "python/redis_stream.py"],
    "jetstream": ["node", EXAMPLES / "node/jetstream.js"],
    "mqtt": [PYTHON, EXAMPLES / "python/mqtt.py"],
    "kafka": [PYTHON, EXAMPLES / "python/kafka.py"],
    "kafka-positions": [PYTHON, EXAMPLES / "python/kafka.py"],
}


def chosen(names):
    """Returns those that the variable CONSUMERS lists."""
    return [name for name in names if name in os.environ["CONSUMERS"].split()]


def cases(commands):
    """Returns the names in a table of commands as a test's parameters."""
    return [pytest.param(name, marks=[needs_dotnet] if command[0] == "dotnet" else [])
            for name, command in commands.items()]

"""The brokers and other servers that a test starts for itself."""
import os
import socket
import subprocess

from databases import connect
from settings import SANDBOX, port
from waiting import wait_until


def await_port(number):
    def listens():
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", number)) == 0

    wait_until(listens, f"a server listens on port {number}")


class Daemons:
    """Their files and logs are in the directory."""

    def __init__(self, directory):
        self.directory, self._processes = directory, []

    def start(self, name, command, listening_on=None, **options):
        with (self.directory / f"{name}.log").open("a") as log:
            self._processes.append(subprocess.Popen(
                command, cwd=self.directory, **{"stdout": log, "stderr": log, **options}))
        if listening_on:
            await_port(listening_on)
        return self._processes[-1]

    def start_redis(self):
        self.start("redis", ["redis-server", "--bind", "127.0.0.1", "--port", str(port("REDIS")),
                             "--save", ""], port("REDIS"))

    def start_nats(self):
        return self.start("nats", ["/usr/sbin/nats-server", "--addr", "127.0.0.1", "--port",
                                   str(port("NATS")), "--jetstream", "--store_dir", "nats"],
                          port("NATS"))

    def start_mosquitto(self):
        (self.directory / "mqtt.conf").write_text(
            f"listener {port('MQTT')} 127.0.0.1\nallow_anonymous true\nlog_type all\n")
        self.start("mosquitto", ["/usr/sbin/mosquitto", "-c", "mqtt.conf"], port("MQTT"))

    def start_kafka(self, topic, partitions):
        """Starts librdkafka's mock cluster and sets KAFKA. Returns the settings for a client."""
        cluster = self.start("kafka", [SANDBOX / "kafka_mock", topic, str(partitions)],
                             stdout=subprocess.PIPE, text=True)
        os.environ["KAFKA"] = cluster.stdout.readline().strip()
        return {"bootstrap.servers": os.environ["KAFKA"], "log_level": 0}

    def start_pgbouncer(self, *settings, user="postgres"):
        """In transaction mode, with three server connections for each database."""
        (self.directory / "pgbouncer.ini").write_text("\n".join([
            "[databases]", f"* = host={SANDBOX} port={os.environ['PGPORT']} user={user}",
            "[pgbouncer]", "listen_addr = 127.0.0.1", f"listen_port = {port('BOUNCER')}",
            "unix_socket_dir =", "auth_type = any", "admin_users = postgres",
            "ignore_startup_parameters = extra_float_digits", "pool_mode = transaction",
            "default_pool_size = 3", *settings, ""]))
        self.start("pgbouncer", ["/usr/sbin/pgbouncer", "pgbouncer.ini"], port("BOUNCER"))

    def close(self):
        while self._processes:
            process = self._processes.pop()
            process.kill()
            process.wait()


def without_prepared_statements():
    """Returns the settings that keep PgBouncer from tracking them, which it can since 1.21."""
    banner = subprocess.check_output(["/usr/sbin/pgbouncer", "--version"], text=True)
    version = tuple(map(int, banner.split()[1].split(".")[:2]))
    return ["max_prepared_statements = 0"] if version >= (1, 21) else []


def connect_through_pgbouncer(**options):
    # PgBouncer 1.18 does not know of prepared statements, so psycopg must not make any.
    return connect(host="127.0.0.1", port=port("BOUNCER"), user="anybody", prepare_threshold=None,
                   **options)

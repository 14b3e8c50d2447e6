"""A process of an example, which a test kills and starts again."""
import os
import signal
import subprocess
import time
from contextlib import suppress
from pathlib import Path

from databases import connect, register
from waiting import TIMEOUT, wait_until


class Consumer:
    """Logs in as the checklist's role, and is registered as a consumer under its name.

    In the command, "{generation}" stands for a word that is new at each start.
    """

    def __init__(self, name, command, replica, logs):
        register(name)
        self.name, self.command, self._replica = name, command, replica
        self.application = f"{name} {replica}"
        self.log = logs / f"{name.replace('/', '-')}.{replica}.log"
        self._starts = 0
        self.start()

    @property
    def generation(self):
        return f"{self._replica}.{self._starts}"

    @property
    def is_running(self):
        return self.process.poll() is None

    def start(self):
        self._starts += 1
        command = [str(word).format(generation=self.generation) for word in self.command]
        environment = dict(os.environ, PGUSER="app", PGAPPNAME=self.application)
        if "JDBC_URL" in environment:
            environment["JDBC_URL"] += (
                "&user=app&ApplicationName=" + self.application.replace(" ", "+"))
        if "NPGSQL" in environment:
            environment["NPGSQL"] += ";Username=app;Application Name=" + self.application
        with self.log.open("a") as log:
            self.process = subprocess.Popen(
                command, stderr=log, stdout=log, env=environment, start_new_session=True)

    def revive(self):
        if not self.is_running:
            self.start()

    def kill(self):
        """Also kills its children."""
        with suppress(ProcessLookupError):
            os.killpg(self.process.pid, signal.SIGKILL)
        self.process.wait()

    def terminate(self):
        """Returns once the process has got SIGTERM."""
        def is_delivered():
            lines = Path(f"/proc/{self.process.pid}/status").read_text().splitlines()
            fields = dict(line.split(":", 1) for line in lines)
            return int(fields["ShdPnd"], 16) == 0 or fields["State"].split()[0] == "Z"

        self.process.terminate()
        wait_until(is_delivered, "SIGTERM is delivered")

    def exit_status(self):
        return self.process.wait(TIMEOUT)

    def stop(self):
        """Returns its exit status after SIGTERM."""
        self.process.terminate()
        return self.exit_status()


class Consumers:
    """Starts consumers when it is called."""

    def __init__(self, logs):
        self._logs, self._started = logs, []

    def __call__(self, name, command, replica=1):
        self._started.append(Consumer(name, command, replica, self._logs))
        return self._started[-1]

    def describe(self):
        return [f"{consumer.application}: {line}" for consumer in self._started
                for line in consumer.log.read_text(errors="replace").splitlines()[-15:]]

    def close(self):
        for consumer in self._started:
            consumer.kill()


def revive(consumers):
    for consumer in consumers:
        consumer.revive()


def drain_inbox(consumers):
    """Waits until these consumers have retried what they stored.

    What a killed process had taken is due only after its lease, so time is skipped whenever
    nothing happens.
    """
    names = [consumer.name for consumer in consumers]
    left, changed_at = None, time.monotonic()

    def is_drained():
        nonlocal left, changed_at
        revive(consumers)
        before = left
        left = database.value("SELECT coalesce(sum(received + retrying), 0) FROM idem_backlog"
                              " WHERE consumer = ANY (%s)", names)
        if left != before:
            changed_at = time.monotonic()
        elif time.monotonic() > changed_at + 2:
            database.execute("SELECT idem_age('11 min')")
            changed_at = time.monotonic()
        return left == 0

    with connect() as database:
        wait_until(is_drained, "the stored messages are processed")

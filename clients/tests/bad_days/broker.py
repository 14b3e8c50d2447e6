"""The RabbitMQ that all consumers share, and one consumer's queues on it."""
import os
import signal
import subprocess
from contextlib import suppress
from itertools import islice
from pathlib import Path
from struct import pack

import pika
from pika.exceptions import AMQPConnectionError
from scale import SCALE
from waiting import becomes_true, wait_until

URL = os.environ["AMQP_URL"]
PID_FILE = Path(os.environ["RABBITMQ_PID_FILE"])


def _control(*arguments):
    return subprocess.run(["rabbitmqctl", "--silent", *arguments], check=True, text=True,
                          stdout=subprocess.PIPE).stdout


def _connect():
    return pika.BlockingConnection(pika.URLParameters(URL + "?heartbeat=0"))


class _EncodedProperties(pika.BasicProperties):
    def __init__(self, message_id, headers):
        super().__init__()
        flags = pack(">H", self.FLAG_HEADERS | self.FLAG_MESSAGE_ID)
        self._encoded = [flags, headers, bytes([len(message_id)]), message_id.encode()]

    def encode(self):
        return list(self._encoded)


def start():
    """Does nothing if it is running."""
    if not PID_FILE.exists():
        with open(PID_FILE.with_name("out"), "a") as log:
            subprocess.Popen(["rabbitmq-server"], stdout=log, stderr=log)
        _control("wait", "--timeout", "240", PID_FILE)


def stop():
    def has_ended():
        try:
            return "State:\tZ" in Path(f"/proc/{pid}/status").read_text()
        except (FileNotFoundError, ProcessLookupError):
            return True

    pid = int(PID_FILE.read_text())
    os.kill(pid, signal.SIGTERM)
    wait_until(has_ended, "the broker has stopped")
    PID_FILE.unlink(missing_ok=True)


def await_acknowledgments():
    """Gives up quietly: what a consumer still holds is found in its queue once it has stopped."""
    becomes_true(lambda: set(_control("list_channels", "messages_unacknowledged").split()) <= {"0"},
                 SCALE.flow_timeout)


class Queues:
    """NAME feeds the consumer, NAME.out gets what it sends, and NAME.dropped what NAME drops."""

    def __init__(self, name, delivery_limit, is_ordered=False):
        """Without a delivery limit, NAME is a classic queue."""
        self._name = name
        self._channel = None
        arguments = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": f"{name}.dropped"}
        if delivery_limit:
            arguments |= {"x-queue-type": "quorum", "x-delivery-limit": delivery_limit}
        if is_ordered:
            arguments["x-single-active-consumer"] = True
        channel = self._open()
        channel.queue_declare(name, durable=True, arguments=arguments)
        channel.queue_declare(f"{name}.out", durable=True)
        channel.queue_declare(f"{name}.dropped", durable=True)

    def publish(self, bodies, headers=None):
        """Takes them by id, and returns once the broker has them all."""
        channel = self._open()
        for message_id, body in bodies.items():
            channel.basic_publish("", self._name, body, pika.BasicProperties(
                message_id=message_id, delivery_mode=2, headers=headers))
        channel.tx_commit()

    def publish_encoded(self, message_id, body, headers):
        """Takes the headers as the bytes of a field table."""
        channel = self._open()
        channel.basic_publish("", self._name, body, _EncodedProperties(message_id, headers))
        channel.tx_commit()

    def purge(self):
        """Returns how many messages were ready, and are now deleted."""
        return self._open().queue_purge(self._name).method.message_count

    def ready(self):
        return self._status(self._name).message_count

    def subscribers(self):
        return self._status(self._name).consumer_count

    def dropped(self):
        return self._status(f"{self._name}.dropped").message_count

    def take_sent(self):
        """Returns pairs of an id and a body."""
        queue, channel = f"{self._name}.out", self._open()
        deliveries = islice(channel.consume(queue, auto_ack=True),
                            self._status(queue).message_count)
        sent = [(properties.message_id, body.decode()) for _, properties, body in deliveries]
        channel.cancel()
        return sent

    def delete(self):
        channel = self._open()
        for suffix in ("", ".out", ".dropped"):
            channel.queue_delete(self._name + suffix)
        channel.connection.close()

    def _status(self, queue):
        return self._open().queue_declare(queue, passive=True).method

    def _open(self):
        if self._channel and self._channel.is_open:
            with suppress(AMQPConnectionError):  # the broker has been restarted
                self._channel.connection.process_data_events()
        if not (self._channel and self._channel.is_open):
            self._channel = _connect().channel()
            self._channel.tx_select()  # one wait for a batch, where pika's confirms need one each
        return self._channel

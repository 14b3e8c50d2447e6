"""How test_bad_messages.py sends a message to each consumer and finds out what became of it.

A broker's client library is imported only where it is used, so that a run needs only its own.
"""
import email
import json
import socket

from databases import connect
from message_table import PROCESSED
from nats_client import Nats
from settings import port
from waiting import wait_until


class Transport:
    """By default, dead letters are looked up in idem_attention."""

    id_in_body = False
    has_runner = False

    def __init__(self, name, _daemons):
        self.name = self.consumer = name
        self.database = connect()

    def carries(self, message):
        return message.body is not None

    def expected(self, message):
        return message.fate

    def effects(self, message):
        return self.database.execute(
            "SELECT count(*) FROM reservation WHERE consumer = %s AND order_id = %s",
            (self.consumer, message.order)).fetchone()[0]

    def dead_letters(self):
        """A runner lists a message from its first failure, so only a parked one counts."""
        return [body for body, in self.database.execute(
            """SELECT CASE WHEN headers ? '$idem_no_body' THEN NULL
                           ELSE decode(payload #>> '{}', 'escape') END
               FROM idem_dead_letters WHERE consumer = %s AND error IS NOT NULL
               AND state <> 'settled' AND NOT (%s AND state = 'retrying')""",
            (self.consumer, self.has_runner))]

    def close(self):
        self.database.close()


class RabbitMq(Transport):
    def __init__(self, name, daemons):
        import rabbit

        super().__init__(name, daemons)
        self.rabbit = rabbit
        rabbit.publish_orders(name, 0, name)
        self.channel = rabbit.open_channel()
        self.channel.queue_purge(name)
        self.channel.queue_purge("dead-letters")
        self.dead = []

    def carries(self, message):
        return super().carries(message) and len(message.id or b"") < 256

    def send(self, message):
        self.rabbit.publish(self.channel, self.name, message.id, message.body)

    def dead_letters(self):
        self.dead += [body for _, body in self.rabbit.take_all(self.channel, "dead-letters")]
        return self.dead

    def close(self):
        self.channel.connection.close()
        super().close()


class RabbitMqWithPackage(RabbitMq):
    """The packages keep dead letters in the database."""

    dead_letters = Transport.dead_letters


class RabbitMqWithRunner(RabbitMqWithPackage):
    has_runner = True


class Amqp1(RabbitMqWithPackage):
    def __init__(self, name, daemons):
        super().__init__(name, daemons)
        self.consumer = "/amq/queue/" + name


class Mail(RabbitMqWithRunner):
    """The work is a mail, so the SMTP server fails in place of the triggers."""

    def __init__(self, name, daemons):
        import aiosmtpd.controller

        super().__init__(name, daemons)
        self.bodies = {}
        self.subjects = []
        self.refusals = {}
        self.server = aiosmtpd.controller.Controller(
            self, hostname="127.0.0.1", port=port("SMTP"), ready_timeout=60)
        self.server.start()

    def carries(self, message):
        return super().carries(message) and message.data["title"] != "commit-fails"

    def expected(self, message):
        """A mail does not contain the title, and a fingerprint accepts what jsonb refuses."""
        unstorable = message.name in ("\\u0000 in the JSON", "lone surrogate")
        return PROCESSED if unstorable else message.fate

    def send(self, message):
        self.refusals[f"Your order {message.order}"] = {
            "always-fails": ["550 refused"] * 100, "fails-once": ["451 try later"],
        }.get(message.data["title"])
        self.bodies[message.id] = message.body
        super().send(message)

    async def handle_DATA(self, _server, _session, envelope):
        subject = email.message_from_bytes(envelope.content)["Subject"]
        if refusals := self.refusals.get(subject):
            return refusals.pop()
        self.subjects.append(subject)
        return "250 OK"

    def dead_letters(self):
        """Also counts a parked mail, and lets the sweeper take one that has failed."""
        self.database.execute("""UPDATE idem_outbox SET stored_at = now() - interval '2 min'
                                 WHERE error IS NOT NULL AND due_at IS NULL""")
        parked = self.database.execute(
            """SELECT message_id::text FROM idem_attention
               WHERE consumer = %s AND reason = 'unsent' AND state = 'parked'""", (self.consumer,))
        return [self.bodies[key.encode()] for key, in parked] + super().dead_letters()

    def effects(self, message):
        return self.subjects.count(f"Your order {message.order}")

    def close(self):
        self.server.stop()
        super().close()


class Redis(Transport):
    has_runner = True

    def __init__(self, name, daemons):
        import redis

        super().__init__(name, daemons)
        daemons.start_redis()
        self.broker = redis.Redis("127.0.0.1", port("REDIS"))

    def carries(self, _message):
        return True

    def send(self, message):
        fields = {"message_id": message.id, "body": message.body}
        self.broker.xadd(self.name, {k: v for k, v in fields.items() if v is not None})


class JetStream(Transport):
    has_runner = True

    def __init__(self, name, daemons):
        super().__init__(name, daemons)
        daemons.start_nats()
        self.nats = Nats()
        self.nats.ask(f"$JS.API.STREAM.CREATE.{name}", json.dumps(
            {"name": name, "subjects": [name], "duplicate_window": 10 ** 8}).encode())

    def carries(self, message):
        return super().carries(message) and b"\n" not in (message.id or b"")

    def send(self, message):
        header = ""
        if message.id is not None:
            header = f"Nats-Msg-Id: {message.id.decode(errors='surrogateescape')}\r\n"
        wait_until(lambda: not self.nats.ask(self.name, message.body, header).get("duplicate"),
                   "the stream's duplicate window has ended")

    def close(self):
        self.nats.socket.shutdown(socket.SHUT_RDWR)
        super().close()


class Mqtt(Transport):
    id_in_body = True
    has_runner = True

    def __init__(self, name, daemons):
        from paho.mqtt.client import Client

        super().__init__(name, daemons)
        daemons.start_mosquitto()
        # Create the consumer's session, so that the broker keeps messages for it.
        granted = []
        session = Client(name, clean_session=False)
        session.on_subscribe = lambda *_: granted.append(True)
        session.connect("127.0.0.1", port("MQTT"))
        session.subscribe(name, qos=1)
        wait_until(lambda: session.loop() or granted, "the subscription is granted")
        session.disconnect()
        self.broker = Client()
        self.broker.connect("127.0.0.1", port("MQTT"))
        self.broker.loop_start()

    def send(self, message):
        self.broker.publish(self.name, message.body, qos=1).wait_for_publish(20)

    def close(self):
        self.broker.disconnect()
        super().close()


class Kafka(Transport):
    has_runner = True

    def __init__(self, name, daemons):
        from confluent_kafka import Producer

        super().__init__(name, daemons)
        self.producer = Producer(daemons.start_kafka(name, 1))

    def carries(self, _message):
        return True

    def expected(self, message):
        """The offset stands in for a missing id."""
        return PROCESSED if message.id is None else message.fate

    def send(self, message):
        self.producer.produce(self.name, message.body,
                              headers={} if message.id is None else {"message_id": message.id})
        self.producer.flush(20)


class KafkaPositions(Kafka):
    has_runner = False

    def expected(self, message):
        """Ids are ignored, so only a bad body or failing work counts."""
        if message.name.endswith(" id") or message.name == "known id, other content":
            return PROCESSED
        return message.fate

"""The bad and unusual messages that every example consumer must survive.

Each message is processed exactly once or dead-lettered with its body intact.
Bodies are unique, so a dead letter is recognized by its body.
"""
import json
from dataclasses import dataclass, replace

PROCESSED, DEAD = "processed", "dead-lettered"


@dataclass(frozen=True)
class Message:
    name: str
    fate: str
    order: int
    id: bytes | None
    data: dict
    body: bytes | None
    malformed: bool  # the body is not the JSON of data

    def with_id_in_body(self):
        """For transports without an id field: the id goes into the CloudEvent."""
        if self.id is None or self.body is None:
            return self
        text = json.dumps(self.id.decode(errors="surrogateescape"), ensure_ascii=False)
        field = b'"id": %s, "source"' % text.encode(errors="surrogateescape")
        return replace(self, body=self.body.replace(b'"source"', field))


def build(order, name, fate, options):
    message_id = options.get("id", b"bad-%d" % order)
    data = {"order_id": order, "title": "Dune", "copies": 2} | options.get("data", {})
    event = {"specversion": "1.0", "type": "OrderPlaced", "source": "/bookstore", "data": data}
    body = json.dumps(event, ensure_ascii=False).encode(errors="surrogateescape")
    return Message(name, fate, order, message_id, data,
                   options.get("body", bytes)(body), "body" in options)


ROWS = [
    ("first message", PROCESSED, {"id": b"known"}),
    ("known id, other content", DEAD, {"id": b"known", "data": {"title": "Emma"}}),
    ("known id, invalid JSON", DEAD, {"id": b"known", "body": lambda body: body[:-1]}),
    ("no id", DEAD, {"id": None}),
    ("empty id", DEAD, {"id": b""}),
    # Lossy decoding would turn these two into one id.
    ("binary id", DEAD, {"id": b"id-\xff"}),
    ("another binary id", DEAD, {"id": b"id-\xfe"}),
    ("NUL in the id", DEAD, {"id": b"id\0rest"}),
    ("over-long id", DEAD, {"id": b"x" * 2000}),
    ("255-byte id", PROCESSED, {"id": b"y" * 255}),
    ("punctuation in the id", PROCESSED, {"id": "O'Neil\"\\;%s$1{é},<>".encode()}),
    ("line break in the id", PROCESSED, {"id": b"two\r\nlines"}),
    ("tombstone", DEAD, {"body": lambda _: None}),
    ("empty body", DEAD, {"body": lambda _: b""}),
    ("invalid JSON", DEAD, {"body": lambda _: b"{\n"}),
    ("JSON null", DEAD, {"body": lambda _: b"null"}),
    ("JSON array", DEAD, {"body": lambda _: b"[1]"}),
    ("deeply nested JSON", DEAD, {"body": lambda _: b"[" * 40000 + b"]" * 40000}),
    ("invalid UTF-8", DEAD, {"data": {"title": "Dun\udce9"}}),
    ("NUL after the JSON", DEAD, {"body": lambda body: body + b"\0"}),
    ("\\u0000 in the JSON", DEAD, {"data": {"title": "Du\0ne"}}),
    ("lone surrogate", DEAD, {"body": lambda body: body.replace(b"Dune", b"\\ud800")}),
    ("null field", DEAD, {"data": {"order_id": None}}),
    ("wrong type", DEAD, {"data": {"order_id": "many"}}),
    ("number out of range", DEAD, {"data": {"order_id": 2 ** 40}}),
    ("large body", PROCESSED, {"data": {"title": "z" * 200000}}),
    ("punctuation in the body", PROCESSED, {"data": {"title": "O'Neil\"\\;%s$1:é\ufffd"}}),
    ("work always fails", DEAD, {"data": {"title": "always-fails"}}),
    ("work fails once", PROCESSED, {"data": {"title": "fails-once"}}),
    ("commit always fails", DEAD, {"data": {"title": "commit-fails"}}),
    ("last message", PROCESSED, {}),
]
MESSAGES = [build(order, *row) for order, row in enumerate(ROWS, 9001)]
DURING_OUTAGE = build(9000, "disk full", PROCESSED, {"data": {"title": "disk-full"}})


def make_work_fail(database):
    """Makes the reservations of the titles above fail."""
    database.execute(
        """CREATE SEQUENCE attempts;
           CREATE FUNCTION fail_by_title() RETURNS trigger LANGUAGE plpgsql AS $$
           BEGIN
               IF NEW.title = 'fails-once' AND nextval('attempts') > 1 THEN
                   RETURN NULL;
               END IF;
               RAISE '%', NEW.title USING ERRCODE = TG_ARGV[0];
           END $$;
           CREATE TRIGGER work_fails AFTER INSERT ON reservation FOR EACH ROW
               WHEN (NEW.title IN ('always-fails', 'fails-once'))
               EXECUTE FUNCTION fail_by_title('P0001');
           CREATE TRIGGER disk_full AFTER INSERT ON reservation FOR EACH ROW
               WHEN (NEW.title = 'disk-full') EXECUTE FUNCTION fail_by_title('53100');
           CREATE CONSTRAINT TRIGGER commit_fails AFTER INSERT ON reservation
               DEFERRABLE INITIALLY DEFERRED FOR EACH ROW
               WHEN (NEW.title = 'commit-fails') EXECUTE FUNCTION fail_by_title('23514')""")


def make_work_lose_claim(database, statement):
    """A trigger cannot roll back, so it runs this. Returns a function that counts the tries."""
    database.execute(f"""
        CREATE SEQUENCE lost_claims;
        CREATE FUNCTION lose_claim() RETURNS trigger LANGUAGE plpgsql AS $$
        BEGIN
            PERFORM nextval('lost_claims');
            {statement};
            RETURN NEW;
        END $$;
        CREATE TRIGGER lose_claim BEFORE INSERT ON reservation
            FOR EACH ROW EXECUTE FUNCTION lose_claim()""")
    return lambda: database.value("SELECT last_value * is_called::int FROM lost_claims")

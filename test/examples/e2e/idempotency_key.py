"""HTTP requests with an Idempotency-Key: retries, copies at once, other
content, failures, a server that is killed; in Express and in Flask."""
import collections
import contextlib
import http.client
import http.server
import json
import os
import threading

from lib import EXAMPLES, Consumer, connect, equal, finish, ok, register, wait_until
from message_table import MESSAGES, PROCESSED

PORT = int(os.environ["HTTP_PORT"])
os.environ["PORT"] = str(PORT)
SERVERS = {
    "express": ["node", EXAMPLES + "/node/http.js"],
    "flask": ["/usr/bin/python3", EXAMPLES + "/python/orders.py"],
}
Answer = collections.namedtuple("Answer", "status location content_type retry_after body")


def post(key, order, account="7", path="/orders"):
    connection = http.client.HTTPConnection("127.0.0.1", PORT, timeout=30)
    headers = {"X-Account": account, "Content-Type": "application/json"}
    if key is not None:
        headers["Idempotency-Key"] = key
    body = order if isinstance(order, (str, bytes)) else json.dumps(order)
    connection.request("POST", path, body, headers)
    response = connection.getresponse()
    try:
        text = response.read().decode()
    except ConnectionResetError:
        # A server that refuses the headers closes the connection without reading the body.
        if response.status // 100 != 4:
            raise
        text = ""
    return Answer(response.status, *map(response.getheader,
                                        ("Location", "Content-Type", "Retry-After")),
                  text)


def at_once(copies, *request, **options):
    """Sends copies; returns the threads, and a list that fills with the
    answers, or None where there was none."""
    answers = []

    def send():
        try:
            answers.append(post(*request, **options))
        except (OSError, http.client.HTTPException):
            answers.append(None)

    threads = [threading.Thread(target=send) for _ in range(copies)]
    for thread in threads:
        thread.start()
    return threads, answers


def statuses(answers):
    return sorted(answer.status for answer in answers)


def listens():
    try:
        return post(None, "")
    except OSError:
        return False


def orders(title):
    return database.execute(
        "SELECT count(*) FROM placed_order WHERE title = %s", (title,)).fetchone()[0]


def sessions(server, condition):
    return database.execute("SELECT count(*) FROM pg_stat_activity WHERE application_name = %s"
                            " AND " + condition, (server.application(),)).fetchone()[0]


def restart(server):
    server.start()
    wait_until(listens, "the HTTP server", 20)


def lose(server, key, order, query):
    """Kills the server while it waits for a lock in a query."""
    threads, answers = at_once(1, key, order)
    wait_until(lambda: sessions(server, f"wait_event_type = 'Lock' AND query LIKE '{query}%%'") == 1,
               "a request at work")
    server.kill()
    threads[0].join()
    return answers == [None]


def check_orders(server):
    dune = {"title": "Dune", "copies": 2}
    equal(post(None, dune).status, 400, "no key: 400")
    first = post("k1", dune)
    ok(first.status == 201 and first.location, "a first request: 201", first)
    equal(post("k1", dune), first, "its retry: the same status, headers and body")
    equal(post("k1", '{"copies":2,\n"title":"Dune"}'), first, "written by another serializer: too")
    equal(orders("Dune"), 1, "one order")
    equal(post("k1", {"title": "Dune", "copies": 3}).status, 422,
          "another request under the key: 422")
    equal(database.execute("SELECT count(*) FROM idem_quarantine").fetchone()[0], 1,
          "which is on record")
    equal(post("k1", dune), first, "and changes nothing")
    equal((post("k1", dune, account="8").status, orders("Dune")), (201, 2),
          "another account's key of the same name: an order of its own")

    # what failed does not use up the key
    equal(post("k2", "{").status, 400, "no JSON: 400")
    equal(post("k2", {"title": "Emma", "copies": "some"}).status, 400, "no number: 400")
    equal(post("k2", {"title": "Emma", "copies": 1}).status, 201, "which leave the key free")
    momo = {"title": "Momo", "copies": 1}
    equal(post("k3", momo).status, 404, "an unknown book: 404")
    database.execute("INSERT INTO book VALUES ('Momo'); ALTER TABLE placed_order RENAME TO away")
    equal(post("k3", momo).status, 500, "a fault: 500")
    database.execute("ALTER TABLE away RENAME TO placed_order")
    equal(post("k3", momo).status, 201, "a retry after both: 201")
    equal(orders("Momo"), 1, "one order")

    # hold up the first one's work, as long as this lock is held
    ubik = {"title": "Ubik", "copies": 1}
    with holder.transaction():
        holder.execute("LOCK placed_order IN SHARE MODE")
        threads, answers = at_once(5, "k4", ubik)
        wait_until(lambda: len(answers) == 4, "four answers while the first is at work")
        equal({(a.status, a.retry_after) for a in answers}, {(409, "1")},
              "copies meanwhile: 409, Retry-After")
    for thread in threads:
        thread.join()
    equal(statuses(answers), [201, 409, 409, 409, 409], "the first one: 201")
    equal(post("k4", ubik), next(a for a in answers if a.status == 201),
          "a later retry: its answer")
    equal(orders("Ubik"), 1, "one order")

    solaris = {"title": "Solaris", "copies": 1}
    with holder.transaction():
        holder.execute("LOCK placed_order IN SHARE MODE")
        ok(lose(server, "k5", solaris, "INSERT"), "the server is killed during the work: no answer")
    wait_until(lambda: sessions(server, "state = 'active'") == 0, "its transaction to end")
    restart(server)
    equal(post("k5", solaris).status, 201, "the retry: 201")
    equal(orders("Solaris"), 1, "one order")

    with holder.transaction():
        holder.execute("SELECT pg_advisory_xact_lock(1)")
        ok(lose(server, "k6", {"title": "Solaris", "copies": 6}, "COMMIT"),
           "the server is killed during COMMIT: no answer")
    wait_until(lambda: orders("Solaris") == 2, "the order to be committed")
    restart(server)
    retry = post("k6", {"title": "Solaris", "copies": 6})
    equal((retry.status, json.loads(retry.body)["order_id"]),
          (201, database.execute("SELECT order_id FROM placed_order WHERE copies = 6").fetchone()[0]),
          "the retry: the answer that was never sent")
    equal(orders("Solaris"), 2, "no further order")

    # the service outlives its connections
    emma = {"title": "Emma", "copies": 7}
    with holder.transaction():
        holder.execute("LOCK placed_order IN SHARE MODE")
        threads, answers = at_once(1, "k7", emma)
        wait_until(lambda: sessions(server, "wait_event_type = 'Lock'") == 1, "a request at work")
        database.execute("SELECT CASE WHEN wait_event_type = 'Lock' THEN pg_terminate_backend(pid)"
                         " END FROM pg_stat_activity")
        threads[0].join()
    equal([answer and answer.status for answer in answers], [500],
          "the connection is lost during the work: 500")
    equal(post("k7", emma).status, 201, "the retry: 201")
    equal(orders("Emma"), 2, "one order more")


def check_keys():
    dune = {"title": "Dune", "copies": 2}
    for quoted, bare in (('"k8"', "k8"), (r'"k\"9\\"', 'k"9\\')):
        first = post(quoted, dune)
        equal((first.status, post(bare, dune)), (201, first), f"{quoted} and {bare} are one key")
    for key in ('""', '"open', '"a", "b"', r'"\n"'):
        equal(post(key, dune).status, 400, f"the malformed key {key}: 400")
    database.execute("SELECT idem_import(id, 'POST /orders') FROM unnest(%s::text[]) id",
                     [['["7","k10"]', '["7", "k10"]']])  # as each server spells it
    equal(post("k10", dune).status, 410, "processed without a stored answer: 410")


def check_large_answer():
    order = {"title": "long" * 3000, "copies": 1}
    database.execute("INSERT INTO book VALUES (%(title)s) ON CONFLICT DO NOTHING", order)
    first, retry = post("large", order), post("large", order)
    equal((first.status, order["title"] in first.body), (201, True), "an answer over 8 kB is sent")
    equal((retry.status, retry.location, "too large" in retry.body, orders(order["title"])),
          (201, first.location, True, 1), "its retry: the same status and Location, one order")


def check_bad_messages():
    """The table's rows as requests; check_orders() covers failing work."""
    for message in MESSAGES:
        title = message.data["title"]
        if b"\n" in (message.id or b"") or "fails" in title:
            continue
        body = json.dumps({"title": title, "copies": message.data["order_id"]}, ensure_ascii=False)
        body = (message.body or b"") if message.malformed else body.encode(errors="surrogateescape")
        valid = message.fate == PROCESSED and message.id.isascii()
        if valid:
            database.execute("INSERT INTO book VALUES (%s) ON CONFLICT DO NOTHING", [title])
        classes = [post(message.id, body).status // 100 for _ in range(2)]
        placed = database.execute("SELECT FROM placed_order WHERE copies = %s", [message.order])
        equal((classes, placed.rowcount), ([2, 2], 1) if valid else ([4, 4], 0),
              f"{message.name}: a final answer")


class Provider(http.server.BaseHTTPRequestHandler):
    """Takes payments, one a key."""
    status = 201
    asked = 0
    terms = ""
    paid = {}
    open = threading.Event()

    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        Provider.asked += 1
        self.open.wait()
        answer = {"declined": True}
        if self.status == 201:
            answer = {"receipt": self.paid.setdefault(self.headers["Idempotency-Key"],
                                                      len(self.paid))}
        with contextlib.suppress(ConnectionError):  # of a server that was killed
            self.send_response(self.status)
            self.end_headers()
            self.wfile.write(json.dumps(answer | {"terms": self.terms}).encode())

    def log_message(self, *_):
        pass


def pay(key):
    return post(key, {"amount": 12}, path="/payments")


def check_payments(server):
    Provider.open.set()
    first = pay("p1")
    equal(first.status, 201, "a payment: 201")
    equal(pay("p1"), first, "its retry: the same answer")
    equal(Provider.asked, 1, "the provider was asked once")
    Provider.status = 402
    declined = pay("p2")
    equal(declined.status, 402, "declined: 402")
    Provider.status = 503
    equal(pay("p3").status, 503, "no answer to be had: 503")
    Provider.status = 201
    equal(pay("p2"), declined, "a retry of what was declined: the same answer")
    equal(pay("p3").status, 201, "a retry of what had no answer: 201")

    Provider.open.clear()
    Provider.asked = 0
    threads, answers = at_once(1, "p4", {"amount": 12}, path="/payments")
    wait_until(lambda: Provider.asked == 1, "the provider to be asked")
    copy = pay("p4")
    ok(copy.status == 409 and 50 < int(copy.retry_after) <= 60,
       "a copy meanwhile: 409, Retry-After says how long the lease runs", copy)
    server.kill()
    threads[0].join()
    equal(answers, [None], "the server is killed meanwhile: no answer")
    restart(server)
    equal(pay("p4").status, 409, "a retry during the lease: 409")
    database.execute("SELECT idem_extend(message_id, consumer, '0') FROM idem_inbox"
                     " WHERE state = 'in_progress'")
    threads, answers = at_once(5, "p4", {"amount": 12}, path="/payments")
    wait_until(lambda: len(answers) == 4, "four answers while one asks again")
    Provider.open.set()
    for thread in threads:
        thread.join()
    equal(statuses(answers), [201, 409, 409, 409, 409], "five retries after it: one takes over")
    equal((Provider.asked, len(Provider.paid)), (2, 3), "asked twice, paid once")

    Provider.terms = "long" * 3000
    first, retry = pay("p5"), pay("p5")
    equal((first.status, Provider.terms in first.body, retry.status, Provider.asked),
          (201, True, 201, 3), "a receipt over 8 kB: sent, and final for its retry")


database = connect()
holder = connect()
# makes a COMMIT wait for whoever holds the lock
database.execute("""
    CREATE FUNCTION wait_for_lock() RETURNS trigger LANGUAGE plpgsql AS
        'BEGIN PERFORM pg_advisory_xact_lock_shared(1); RETURN NULL; END';
    CREATE CONSTRAINT TRIGGER wait AFTER INSERT ON placed_order
        DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION wait_for_lock()""")
provider = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Provider)
threading.Thread(target=provider.serve_forever, daemon=True).start()
os.environ["PAYMENTS"] = f"http://127.0.0.1:{provider.server_port}/"
register("POST /orders", "POST /payments")
for name, command in SERVERS.items():
    print("#", name)
    database.execute("TRUNCATE placed_order; DELETE FROM book WHERE title = 'Momo'")
    database.execute("SELECT idem_forget(message_id, consumer) FROM idem_inbox")
    database.execute("DELETE FROM idem_quarantine")
    http_server = Consumer(name, 1, command)
    try:
        wait_until(listens, "the HTTP server", 20)
        check_orders(http_server)
        check_keys()
        check_large_answer()
        check_bad_messages()
        if name == "express":
            check_payments(http_server)
    finally:
        http_server.kill()
finish()

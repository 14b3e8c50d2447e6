"""kafka_positions.py on librdkafka's mock cluster: every offset takes effect once."""
import json
import signal

from confluent_kafka import Consumer as Client, Producer, TopicPartition

from brokers import start_kafka
from lib import EXAMPLES, SANDBOX, Consumer, Work, connect, equal, finish, ok, wait_until

TOPIC = "positions"
PARTITIONS = (0, 1)
work = Work(TOPIC)
consumers = []
sent = []  # the partition of each order


def start(*options, topic_id="first"):
    consumers.append(Consumer(TOPIC, len(consumers), [
        EXAMPLES + "/python/kafka_positions.py", TOPIC, "--positions", topic_id, *options]))
    return consumers[-1]


def kill_all():
    for consumer in consumers:
        if consumer.process.poll() is None:
            consumer.kill()


def send(*partitions):
    for partition in partitions:
        event = {"data": {"order_id": len(sent), "title": "Dune", "copies": 2}}
        producer.produce(TOPIC, json.dumps(event), partition=partition)
        sent.append(partition)
    producer.flush(20)


def drain():
    wait_until(lambda: work.effects()[1] == len(sent), "all orders", 120)


def check(name):
    """A last message on each partition shows that all earlier ones were handled."""
    send(*PARTITIONS)
    drain()
    equal(work.effects(), (len(sent), len(sent)), name)


def wait_until_working(consumer):
    """Keeps messages flowing until the consumer has processed one."""
    first = len(sent)

    def working():
        send(*PARTITIONS)
        drain()
        return work.one("SELECT count(*) FROM reservation WHERE consumer = %s"
                        " AND order_id >= %s AND worker = %s", first, consumer.application())[0]

    wait_until(working, "a rebalance", 120)


def blocked():
    """The consumer that waits for a table lock."""
    def names():
        return work.database.execute("SELECT application_name FROM pg_stat_activity"
                                     " WHERE wait_event = 'relation'").fetchall()

    wait_until(names, "a blocked consumer")
    return next(consumer for consumer in consumers if (consumer.application(),) in names())


def interrupt_work(number):
    """Sends a message, and signals its consumer between the claim and the commit."""
    with connect() as holder, holder.transaction():
        holder.execute("LOCK reservation IN SHARE MODE")
        send(0)
        consumer = blocked()
        consumer.process.send_signal(number)
    return consumer


def check_kills():
    start()
    send(*PARTITIONS * 20)
    check("every effect once")
    equal(work.one("SELECT array_agg(stream || '@' || stream_position ORDER BY stream)"
                   " FROM idem_streams WHERE consumer = %s"),
          (["positions/first/0@20", "positions/first/1@20"],), "one row per partition")
    equal(work.one("SELECT count(*) FROM idem_inbox WHERE consumer = %s"), (0,), "none per message")

    interrupt_work(signal.SIGKILL)
    start()
    check("killed during the work")
    work.lose(consumers, lambda: send(0))
    start()
    check("killed between its commit and that of the offset")
    equal(work.duplicates(), 0, "the next consumer seeks to the stored position")


def check_rebalance():
    wait_until_working(start())
    check("a second consumer joins while messages flow")


def check_paused_in_transaction():
    def busy():
        return work.one("SELECT busy FROM idem_stats WHERE consumer = %s")[0]

    before = busy()
    paused = interrupt_work(signal.SIGSTOP)
    wait_until(lambda: busy() > before, "the new owner to find the stream busy", 120)
    paused.process.send_signal(signal.SIGCONT)
    wait_until_working(paused)
    check("paused with an open claim, and woken after a rebalance")


def check_paused_before_claim():
    """A serialization failure makes the paused consumer claim the same offset when it wakes."""
    with connect() as holder, holder.transaction():
        holder.execute("LOCK reservation IN SHARE MODE")
        send(0)
        paused = blocked()
        paused.process.send_signal(signal.SIGSTOP)
        holder.execute(f"""
            CREATE FUNCTION conflict() RETURNS trigger LANGUAGE plpgsql
                AS 'BEGIN RAISE serialization_failure; END';
            CREATE TRIGGER conflict BEFORE INSERT ON reservation FOR EACH ROW
                WHEN (NEW.worker = '{paused.application()}') EXECUTE FUNCTION conflict()""")
    check("the other consumer takes over from a paused one")
    work.database.execute("DROP FUNCTION conflict CASCADE")
    before = work.duplicates()
    paused.process.send_signal(signal.SIGCONT)
    wait_until(lambda: work.duplicates() > before, "the stale claim")
    check("the paused consumer wakes up with a stale message")


def check_replay():
    kill_all()
    before, replayed = work.duplicates(), len(sent)
    start("--from-beginning")
    check("a replay from offset 0")
    equal(work.duplicates() - before, replayed, "every replayed message was a duplicate")


def check_rewind():
    """As after a restore: the database is behind the running consumer."""
    lost = [order for order, partition in enumerate(sent) if partition == 0][-5:]
    work.database.execute("DELETE FROM reservation WHERE consumer = %s AND order_id = ANY (%s)",
                          (TOPIC, lost))
    work.database.execute("SELECT idem_rewind('positions/first/0', %s, %s)",
                          (sent.count(0) - len(lost), TOPIC))
    check("a rewind under a running consumer skips nothing")
    equal(work.one("SELECT out_of_order FROM idem_stream_stats WHERE consumer = %s"), (1,),
          "because the next claim was out of order")


def check_stops(consumer, error, name):
    status = consumer.process.wait(120)
    with open(f"{SANDBOX}/{TOPIC}.{consumer.slot}.log", encoding="utf-8") as log:
        output = log.read()
    ok(status and error in output and work.effects() == (len(sent), len(sent)), name, output)


def check_mistyped_id():
    group = Client({**settings, "group.id": TOPIC})
    wait_until(lambda: group.committed([TopicPartition(TOPIC, 0)], 20)[0].offset == sent.count(0),
               "the group's offset")
    group.close()
    kill_all()
    check_stops(start(topic_id="mistyped"), "has no position", "a mistyped topic id is an error")


work.database.execute(
    "ALTER TABLE reservation ADD worker text DEFAULT current_setting('application_name')")
cluster, settings = start_kafka(TOPIC, len(PARTITIONS))
producer = Producer(settings)
try:
    check_kills()
    check_rebalance()
    check_paused_in_transaction()
    check_paused_before_claim()
    check_replay()
    check_rewind()
    check_mistyped_id()

    cluster.kill()
    cluster, settings = start_kafka(TOPIC, len(PARTITIONS))
    producer = Producer(settings)
    check_stops(start(), "out of range", "a position that the topic does not have is an error")
    start(topic_id="second")
    check("a recreated topic with its new id starts at offset 0")
finally:
    kill_all()
    cluster.kill()
    work.database.execute("ALTER TABLE reservation DROP worker")
    work.end()
finish()

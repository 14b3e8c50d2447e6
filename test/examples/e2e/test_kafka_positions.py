"""kafka_positions.py on librdkafka's mock cluster: every offset takes effect once."""
import signal
from contextlib import closing, contextmanager

import pytest
from confluent_kafka import Consumer as Client
from confluent_kafka import Producer, TopicPartition
from databases import connect
from settings import EXAMPLES
from waiting import eventually, wait_until
from work import Work, order_body

SCHEMA = "inbox"
TOPIC = "positions"
PARTITIONS = (0, 1)


class Group:
    """A topic and its consumers."""

    def __init__(self, daemons, start):
        self._daemons, self._start = daemons, start
        self.work = Work(TOPIC)
        self.database = self.work.database
        self.database.execute(
            "ALTER TABLE reservation ADD worker text DEFAULT current_setting('application_name')")
        self.consumers = []
        self.sent = []  # the partition of each order
        self.create_topic()

    def create_topic(self):
        """Replaces the earlier one, if any."""
        self._daemons.close()
        self.settings = self._daemons.start_kafka(TOPIC, len(PARTITIONS))
        self._producer = Producer(self.settings)

    def start(self, *options, topic_id="first"):
        command = [EXAMPLES / "python/kafka_positions.py", TOPIC, "--positions", topic_id, *options]
        self.consumers.append(self._start(TOPIC, command, len(self.consumers)))
        return self.consumers[-1]

    def kill_all(self):
        for consumer in self.consumers:
            consumer.kill()

    def send(self, *partitions):
        for partition in partitions:
            self._producer.produce(TOPIC, order_body(len(self.sent)), partition=partition)
            self.sent.append(partition)
        self._producer.flush(20)

    def check_effects(self):
        """A last message on each partition shows that all earlier ones were handled."""
        self.send(*PARTITIONS)
        eventually(lambda: self.work.effects()[1], len(self.sent))
        assert self.work.effects() == (len(self.sent), len(self.sent))

    def await_work_of(self, consumer):
        """Keeps messages flowing until the consumer has processed one."""
        first = len(self.sent)

        def has_worked():
            self.check_effects()
            return self.database.rows(
                "SELECT 1 FROM reservation WHERE order_id >= %s AND worker = %s",
                first, consumer.application)

        wait_until(has_worked, "the partitions are rebalanced")

    @contextmanager
    def held_in_work(self):
        """Sends a message. Yields the consumer that has claimed it, and the lock's holder."""
        def waiting():
            return self.database.row(
                "SELECT application_name FROM pg_stat_activity WHERE wait_event = 'relation'")

        with connect() as holder, holder.transaction():
            holder.execute("LOCK reservation IN SHARE MODE")
            self.send(0)
            wait_until(waiting, "a consumer waits for the table")
            yield next(each for each in self.consumers if (each.application,) == waiting()), holder

    def check_refusal(self, consumer, error):
        assert consumer.exit_status() != 0
        assert error in consumer.log.read_text()
        assert self.work.effects() == (len(self.sent), len(self.sent))


@pytest.fixture
def group(database, daemons, start):
    """One consumer has processed offsets 0 to 20 of each partition."""
    group = Group(daemons, start)
    group.start()
    group.send(*PARTITIONS * 20)
    group.check_effects()
    return group


def test_it_stores_a_row_per_partition_and_seeks_there_after_a_kill(group, database):
    assert database.rows("SELECT stream, stream_position FROM idem_streams ORDER BY 1") == [
        ("positions/first/0", 20), ("positions/first/1", 20)]
    assert database.value("SELECT count(*) FROM idem_inbox") == 0

    with group.held_in_work() as (consumer, _):
        consumer.kill()
    group.start()
    group.check_effects()
    group.work.lose_acknowledgement(group.consumers, lambda: group.send(0))
    group.start()
    group.check_effects()
    assert group.work.duplicates() == 0


def test_a_consumer_may_pause_in_its_transaction_until_after_a_rebalance(group):
    def busy():
        return group.work.value("SELECT busy FROM idem_stats WHERE consumer = %s")

    group.await_work_of(group.start())
    before = busy()
    with group.held_in_work() as (paused, _):
        paused.process.send_signal(signal.SIGSTOP)
    wait_until(lambda: busy() > before, "the new owner finds the stream busy")
    paused.process.send_signal(signal.SIGCONT)
    group.await_work_of(paused)


def test_a_consumer_may_wake_up_with_a_stale_message(group, database):
    """A serialization failure makes the paused consumer claim the same offset when it wakes."""
    group.await_work_of(group.start())
    with group.held_in_work() as (paused, holder):
        paused.process.send_signal(signal.SIGSTOP)
        holder.execute(f"""
            CREATE FUNCTION conflict() RETURNS trigger LANGUAGE plpgsql
                AS 'BEGIN RAISE serialization_failure; END';
            CREATE TRIGGER conflict BEFORE INSERT ON reservation FOR EACH ROW
                WHEN (NEW.worker = '{paused.application}') EXECUTE FUNCTION conflict()""")
    group.check_effects()
    database.execute("DROP FUNCTION conflict CASCADE")
    before = group.work.duplicates()
    paused.process.send_signal(signal.SIGCONT)
    wait_until(lambda: group.work.duplicates() > before, "it has claimed the stale message")
    group.check_effects()


def test_a_replay_from_the_beginning_finds_only_duplicates(group):
    group.kill_all()
    replayed = len(group.sent)
    group.start("--from-beginning")
    group.check_effects()
    assert group.work.duplicates() == replayed


def test_a_rewind_under_a_running_consumer_skips_nothing(group, database):
    """As after a restore, the database is behind the consumer."""
    lost = [order for order, partition in enumerate(group.sent) if partition == 0][-5:]
    database.execute("DELETE FROM reservation WHERE order_id = ANY (%s)", [lost])
    database.execute("SELECT idem_rewind('positions/first/0', %s, %s)",
                     [group.sent.count(0) - len(lost), TOPIC])
    group.check_effects()
    assert group.work.value("SELECT out_of_order FROM idem_stream_stats WHERE consumer = %s") == 1


def test_a_mistyped_topic_id_is_an_error(group):
    with closing(Client({**group.settings, "group.id": TOPIC})) as client:
        eventually(lambda: client.committed([TopicPartition(TOPIC, 0)], 20)[0].offset,
                   group.sent.count(0))
    group.kill_all()
    group.check_refusal(group.start(topic_id="mistyped"), "has no position")


def test_a_recreated_topic_needs_its_new_id(group):
    group.kill_all()
    group.create_topic()
    group.check_refusal(group.start(), "out of range")
    group.start(topic_id="second")
    group.check_effects()

"""What the application and the operator get to see: values, the log and the hook."""
import contextlib
import runpy
from pathlib import Path

import django.db
import pytest
import sqlalchemy

from callbacks import answering, nothing, raising
from drivers import Alchemy, Django, resolved
from idem_inbox import InvalidMessage, Message, Result, RetryLater
from idem_inbox.psycopg import Inbox
from servers import SCHEMA


def test_values_get_through(call):
    seen = []

    async def handler(_tx, message):
        return message.id * 2

    async def on_done(_tx, _message, value):
        seen.append(value)

    async def with_default(_tx, _message, value="default"):
        seen.append(value)

    results = call("process_batch", [Message("a"), Message("b"), Message("a")], handler)
    assert [result.value for result in results] == ["aa", "bb", None]
    assert results[0] == Result("ack", "claimed")
    assert call("act", Message("c"), answering("payment-7"), on_done=on_done).value == "payment-7"
    call("act", Message("d"), answering(None), on_done=with_default)
    assert seen == ["payment-7", "default"]


def test_each_verdict_but_ack_is_logged(call, world, caplog):
    error = InvalidMessage("no\ntitle")
    call("process", Message("fine"), nothing)
    call("process", Message("two\nlines", "x"), raising(error))
    call("process", Message("later"), raising(RetryLater()))
    world.execute("SELECT idem_begin('open', $consumer)")
    call("process", Message("open"), nothing)
    records = [each for each in caplog.records if each.name == "idem_inbox"]
    start = f"consumer '{world.consumer}', message "
    assert [(each.levelname, each.getMessage().removeprefix(start)) for each in records] == [
        ("ERROR", r"'two\nlines': dead (InvalidMessage: no\ntitle)"),
        ("WARNING", "'later': retry (RetryLater: )"),
        ("WARNING", "'open': retry (in_progress)")]
    assert records[0].exc_info[1] is error and records[0].exc_info[2]


@pytest.mark.parametrize("consumer, schema, remedy", [
    ("c", None, "pass its schema"), ("c", "missing", "pass its schema"),
    ("unregistered", SCHEMA, "Check the spelling")])
def test_the_log_has_the_remedy(connection, caplog, consumer, schema, remedy):
    connection.execute("SET idem_inbox.auto_register = off")
    result = Inbox(connection, consumer, schema=schema, pause=0).process(Message("a"), print)
    assert result.verdict == "retry" and remedy in caplog.records[-1].getMessage()


def test_the_hook_encloses_each_call(driver, world):
    events = []

    @contextlib.contextmanager
    def observe(call):
        events.append((call.operation, [message.id for message in call.messages]))
        yield
        events.append([result.verdict for result in call.results])

    async def handler(_tx, message):
        events.append(message.id)

    inbox = driver.inbox(world.consumer, observe=observe, attempts=1)
    driver.run(inbox.process_batch([Message("a"), Message("b")], driver.callback(handler)))
    driver.run(inbox.act(Message("c"), driver.callback(nothing)))
    driver.run(inbox.process(Message("d", "x"), driver.callback(raising(KeyError()))))
    world.execute("SELECT idem_replay($consumer)")
    driver.run(inbox.retry_due(driver.callback(handler)))
    assert events == [("process", ["a", "b"]), "a", "b", ["ack", "ack"], ("act", ["c"]), ["ack"],
                      ("process", ["d"]), ["dead"], ("retry", ["d"]), "d", ["ack"]]


@pytest.mark.parametrize("error", [ConnectionError(), UnicodeError(), KeyError()], ids=repr)
def test_an_error_after_the_commit(call, driver, world, caplog, error):
    if not isinstance(driver, Django | Alchemy):
        pytest.skip("has no such callbacks")

    def fail(*_):
        raise error

    async def handler(tx, _message):
        await resolved(driver.execute(tx, "INSERT INTO effect VALUES ('a')"))
        if isinstance(driver, Django):
            django.db.transaction.on_commit(fail, tx.alias)
        else:
            sqlalchemy.event.listen(getattr(tx, "sync_session", tx), "after_commit", fail)

    expected = Result("ack", "claimed", error)
    assert call("process", Message("a", "x"), handler) == expected
    assert call("act", Message("b", "x"), nothing, on_done=handler) == expected
    assert (world.effects(), world.dead()) == (["a", "a"], [])
    assert [each.exc_info[1] for each in caplog.records if each.name == "idem_inbox"] == [error] * 2


def test_celery_gets_its_own_exceptions(connection, world):
    from celery import Celery
    from celery.exceptions import Reject, SoftTimeLimitExceeded

    inbox = Inbox(connection, world.consumer, schema=SCHEMA, pause=0)

    @Celery(broker="memory://").task(bind=True)
    def reserve(task):
        def handler(tx, _message):
            tx.execute("INSERT INTO effect VALUES (%s)", [f"try {task.request.retries}"])
            if task.request.retries == 0:
                raise task.retry()
        inbox.process(Message("a", "x"), handler)

    reserve.apply()
    for signal in (SoftTimeLimitExceeded, Reject):
        def stop(*_, signal=signal):
            raise signal

        with pytest.raises(signal):
            inbox.process(Message("b", "x"), stop)
        with pytest.raises(signal):
            inbox.act(Message(signal.__name__, "x"), stop)
    assert (world.effects(), world.dead()) == (["try 1"], [])


def test_the_opentelemetry_example(connection, world):
    pytest.importorskip("opentelemetry.sdk", reason="Debian lacks it; python-latest has it")
    from opentelemetry import metrics, trace
    from opentelemetry.sdk.metrics import MeterProvider
    from opentelemetry.sdk.metrics.export import InMemoryMetricReader
    from opentelemetry.sdk.trace import TracerProvider
    from opentelemetry.sdk.trace.export import SimpleSpanProcessor
    from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

    reader, spans, provider = InMemoryMetricReader(), InMemorySpanExporter(), TracerProvider()
    provider.add_span_processor(SimpleSpanProcessor(spans))
    trace.set_tracer_provider(provider)
    metrics.set_meter_provider(MeterProvider([reader]))
    example = runpy.run_path(Path(__file__).parents[3] / "examples/python/telemetry.py")

    inbox = Inbox(connection, world.consumer, schema=SCHEMA, observe=example["observe"])
    inside = inbox.process(Message("a"), lambda *_: trace.get_current_span().name).value
    inbox.process_batch([Message("a"), Message("")], print)
    assert inside == "idem_inbox.process"
    assert [span.status.is_ok for span in spans.get_finished_spans()] == [True, False]
    points = {metric.name: metric.data.data_points for metric
              in reader.get_metrics_data().resource_metrics[0].scope_metrics[0].metrics}
    assert {each.attributes["idem_inbox.outcome"]: each.value
            for each in points["idem_inbox.messages"]} == {"Claimed": 1, "Duplicate": 1, "Error": 1}
    assert {(each.attributes["idem_inbox.verdict"], each.attributes.get("idem_inbox.state")):
            each.value for each in points["idem_inbox.verdicts"]} == {
        ("Ack", None): 2, ("Dead", "parked"): 1}
    assert [each.count for each in points["idem_inbox.process.duration"]] == [2]


@pytest.mark.parametrize("driver", ["psycopg-extension"], indirect=True)
def test_a_result_tells_a_parked_message_from_a_retry(call, world):
    invalid = raising(InvalidMessage())
    results = [call("process", Message("failed", "x"), raising(KeyError())),
               call("process", Message("invalid", "x"), invalid),
               call("process", Message("fine", "x"), nothing),
               call("process", Message("fine", "other"), nothing),
               call("act", Message("acted", "x"), invalid),
               call("process", Message("not stored", "x"), invalid, inbox={"store_dead": False})]
    assert [each.state for each in results] == [
        "retrying", "parked", None, "parked", "parked", None]
    assert [world.letters()[name][0] for name in ("failed", "invalid")] == [True, False]

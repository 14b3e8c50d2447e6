"""Spans, on OpenTelemetry's SDK, which only the latest libraries include."""
import json

import pytest

from callbacks import wait_until
from drivers import resolved
from idem_inbox import Message, RetryLater
from idem_inbox.psycopg import Relay, Runner
from servers import APP

trace = pytest.importorskip("opentelemetry.trace")
propagate = pytest.importorskip("opentelemetry.propagate")
sdk = pytest.importorskip("opentelemetry.sdk.trace")

TRACE, SENDER = 0xABC, 0xDEF


def traceparent(span_id, trace_id=TRACE):
    return f"00-{trace_id:032x}-{span_id:016x}-01"


@pytest.fixture(autouse=True)
def provider(monkeypatch):
    """set_tracer_provider() cannot be undone."""
    made = sdk.TracerProvider(sdk.sampling.ALWAYS_ON)
    monkeypatch.setattr(trace, "get_tracer_provider", lambda: made)


@pytest.mark.parametrize("rig", ["psycopg-extension", "async-pool-extension"], indirect=True)
def test_every_try_continues_the_trace(rig, world):
    spans, published = [], []

    async def handler(_tx, message):
        spans.append(trace.get_current_span())
        await resolved(message.send("out", "", {"type": b"paid"}))
        propagate.inject(injected := {})
        await resolved(message.send("out", "", injected))
        assert message.try_number > 1

    async def publish(outgoing):
        published.append(outgoing.headers)

    world.hurry()
    rig.start(world.consumer, handler, publish=publish)
    rig.handle(Message("a", headers={"Traceparent": traceparent(SENDER).encode(),
                                     "tracestate": "shop=1"}))
    wait_until(lambda: len(published) == 2)
    assert [(each.parent.span_id, each.kind.name, each.status.is_ok) for each in spans] == [
        (SENDER, "CONSUMER", False), (SENDER, "CONSUMER", True)]
    assert published == [
        {"type": b"paid"},  # a publisher may rely on getting only what was sent
        {"traceparent": traceparent(spans[1].context.span_id), "tracestate": "shop=1"}]


def test_spans_follow_the_messaging_conventions(world):
    spans = []

    def fail_at_first(kind):
        spans.append(trace.get_current_span())
        if len(spans) % 2:
            raise kind

    def handler(_tx, message):
        message.send("out", "", {"traceparent": traceparent(SENDER)})
        fail_at_first(RetryLater(after=0.01))

    world.hurry()
    with Runner(APP, world.consumer, handler,
                publish=lambda _: fail_at_first(OSError())) as runner:
        runner.handle(Message("a"))
        wait_until(lambda: len(spans) == 4)
    names = ["system", "operation.name", "operation.type", "destination.name",
             "consumer.group.name"]
    processing = ["idem_inbox", "process", "process", world.consumer, world.consumer]
    sending = ["idem_inbox", "send", "send", "out", None]
    assert [[each.attributes.get(f"messaging.{name}") for name in names] for each in spans] == [
        processing, processing, sending, sending]
    assert [each.attributes.get("error.type") for each in spans] == [
        "idem_inbox.messages.errors.RetryLater", None, "OSError", None]


def test_an_effect_continues_the_trace(world):
    spans = []

    def handler(_tx, message):
        message.send("email", "", {"traceparent": traceparent(SENDER)})

    effects = {"email": lambda _: spans.append(trace.get_current_span())}
    with Runner(APP, world.consumer, handler, effects=effects) as runner:
        runner.handle(Message("a"))
        wait_until(lambda: spans)
    [span] = spans
    assert span.get_span_context().trace_id == TRACE
    assert (span.parent.span_id, span.kind.name) == (SENDER, "PRODUCER")


def test_a_current_span_stays_the_parent_unless_the_message_has_another_trace(world):
    parents = []
    runner = Runner(APP, world.consumer,
                    lambda *_: parents.append(trace.get_current_span().parent.span_id))
    with runner, trace.get_tracer("test").start_as_current_span("outer") as outer:
        headers = [traceparent(SENDER, outer.context.trace_id), b"\xff", [7], traceparent(SENDER)]
        for number, header in enumerate(headers):
            runner.handle(Message(number, headers={"traceparent": header}))
    assert parents == [outer.context.span_id] * 3 + [SENDER]


def test_a_relay_continues_the_trace_and_polls_outside_of_any(world, monkeypatch):
    polls, spans = [], []
    relay = Relay(APP, world.consumer, publish=lambda _: spans.append(trace.get_current_span()))
    query = relay._lifecycle._driver.query

    def instrumented(tx, sql, *values):
        if "idem_unsent_lease(" in sql:
            polls.append(sdk.TracerProvider().get_tracer("driver").start_span(sql).is_recording())
        return query(tx, sql, *values)

    monkeypatch.setattr(relay._lifecycle._driver, "query", instrumented)
    for headers in ({"traceparent": traceparent(SENDER)}, {}):
        world.execute(f"SELECT idem_enqueue($consumer, 'out', '', '{json.dumps(headers)}', 'k')")
    with relay:
        wait_until(lambda: len(spans) == 2)
    traced, untraced = spans
    assert (traced.context.trace_id, traced.parent.span_id, traced.kind.name) == (
        TRACE, SENDER, "PRODUCER")
    assert untraced is trace.INVALID_SPAN and set(polls) == {False}

"""Reports to OpenTelemetry.  Pass observe=observe to a Runner or an Inbox."""
import contextlib
import time
from collections.abc import Iterator

from opentelemetry import metrics, trace

from idem_inbox import Call

meter, tracer = metrics.get_meter("IdemInbox"), trace.get_tracer("IdemInbox")
messages = meter.create_counter("idem_inbox.messages")
verdicts = meter.create_counter("idem_inbox.verdicts")
duration = meter.create_histogram("idem_inbox.process.duration", "s")


@contextlib.contextmanager
def observe(call: Call) -> Iterator[None]:
    tags, started = {"idem_inbox.consumer": call.consumer}, time.monotonic()
    with tracer.start_as_current_span("idem_inbox.process", attributes=tags) as span:
        yield
        for result in call.results:
            outcome = (result.outcome or "error").title().replace("_", "")
            messages.add(1, tags | {"idem_inbox.outcome": outcome})
            state = {"idem_inbox.state": result.state} if result.state else {}
            verdicts.add(1, {**tags, "idem_inbox.verdict": result.verdict.title(), **state})
            if result.error:
                span.set_status(trace.StatusCode.ERROR)
    duration.record(time.monotonic() - started, tags)

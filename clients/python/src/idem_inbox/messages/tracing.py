"""Continues a message's W3C trace, if the application has imported OpenTelemetry's API."""
import sys
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from importlib import import_module
from typing import Any

from .envelope import Envelope
from .error_text import describe
from .headers import decode
from .types import label_of

API = "opentelemetry.trace"
HEADERS = ("traceparent", "tracestate")
NO_SPAN = nullcontext()


def consumer_span(consumer: str, envelope: Envelope) -> AbstractContextManager[Any]:
    """Encloses one try. It yields None without OpenTelemetry."""
    return _span(consumer, envelope) if API in sys.modules else NO_SPAN


@contextmanager
def _span(consumer: str, envelope: Envelope) -> Iterator[Any]:
    trace = import_module(API)
    sender = trace.get_current_span(_propagator().extract(_trace_headers(envelope)))
    remote, local = sender.get_span_context(), trace.get_current_span().get_span_context()
    # The observe hook, or a broker's instrumentation, may have continued the trace already.
    parent = None
    if remote.is_valid and remote.trace_id != local.trace_id:
        parent = trace.set_span_in_context(sender)
    attributes = {"idem_inbox.consumer": consumer, "idem_inbox.try_number": envelope.try_number,
                  "messaging.message.id": label_of(envelope.message)}
    with trace.get_tracer("IdemInbox").start_as_current_span(
            "idem_inbox.try", parent, trace.SpanKind.CONSUMER, attributes) as span:
        yield span


def record_failure(span: Any, error: Exception) -> None:
    trace = import_module(API)
    span.set_status(trace.Status(trace.StatusCode.ERROR, describe(error)))


def _propagator() -> Any:
    return import_module(f"{API}.propagation.tracecontext").TraceContextTextMapPropagator()


def _trace_headers(envelope: Envelope) -> dict[str, str]:
    headers = decode(envelope.headers)
    if not isinstance(headers, dict):  # a lone header named $idem_bytes
        return {}
    return {name.lower(): value.decode("latin-1") if isinstance(value, bytes) else str(value)
            for name, value in headers.items() if name.lower() in HEADERS}

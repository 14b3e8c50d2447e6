"""Finds the failure in what an effect or a publisher returns, since many clients raise none."""
from collections.abc import Mapping

from .errors import STATUS_NAMES

LOWEST_FAILING_STATUS = 400


class ReturnedFailure(RuntimeError):
    status: float | None = None  # which classify() reads


def raise_if_failure(value: object) -> None:
    """A failure is an exception, a response with an HTTP error's status, or has an error set."""
    if value is None:
        return
    if isinstance(value, Exception):
        raise value
    for name in STATUS_NAMES:
        status = _member(value, name)
        if isinstance(status, int | float) and status >= LOWEST_FAILING_STATUS:
            failure = ReturnedFailure(f"the call returned the status {status:g}")
            failure.status = status
            raise failure
    if (error := _member(value, "error")) and not callable(error):
        raise ReturnedFailure(f"the call returned an error: {error}")


def _member(value: object, name: str) -> object:
    if isinstance(value, Mapping) and name in value:
        return value[name]
    try:
        return getattr(value, name, None)
    except LookupError:  # from a __getattr__() that looks up a key
        return None

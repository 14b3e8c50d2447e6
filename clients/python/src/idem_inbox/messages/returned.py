"""An effect or a publisher succeeds only by returning nothing."""
from collections.abc import Awaitable

from .errors import InvalidMessage

Nothing = Awaitable[None] | None


class ValueReturned(InvalidMessage):
    """It parks the message, but unlike its base class, it does not say that nothing happened."""


def require_nothing(value: object, remedy: str = "") -> None:
    """Many clients return their failures. The value is not shown, because it may be private."""
    if value is not None:
        raise ValueReturned("the call returned a value, so its outcome is unknown; check the"
                            f" provider's answer, raise if it failed, and return nothing{remedy}")

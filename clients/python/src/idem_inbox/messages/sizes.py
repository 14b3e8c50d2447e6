"""The inbox's limits on a body. Sending one just to have it refused would take gigabytes."""
from .errors import InvalidMessage

LARGEST_BODY = 2 ** 24  # of a letter that can be retried
JSONB_LIMIT = 2 ** 28  # every jsonb value is smaller
PART = 2 ** 20
NOT_OCTAL = bytes(range(1, 128))


def is_too_large_to_retry(body: bytes | None) -> bool:
    return len(body or b"") > LARGEST_BODY


def check_payload(body: bytes | None) -> None:
    """For a body that is to be parked in a jsonb string."""
    if body is None or 4 * len(body) < JSONB_LIMIT:
        return
    if len(body) >= JSONB_LIMIT or _escaped_length(body) >= JSONB_LIMIT:
        raise InvalidMessage(f"a body of {len(body)} bytes is too large to park;"
                             " the limit is 256 MB once it is escaped")


def _escaped_length(body: bytes) -> int:
    """That of encode(body, 'escape')."""
    octal = sum(len(body[start:start + PART].translate(None, NOT_OCTAL))
                for start in range(0, len(body), PART))
    return len(body) + body.count(b"\\") + 3 * octal
